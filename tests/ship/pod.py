#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Do the kubelet's part for one pod, or one of a StatefulSet.

usage: pod.py OBJECTS POD DIR

OBJECTS is the output of `kubectl get -o json` for the StatefulSet, its secret and a pod.
Creates the pod's volumes in DIR, with the owners and modes that the kubelet gives
them, and prints the arguments of `podman run`, one per line.
"""
import base64
import json
import os
import re
import sys

objects = {o["kind"]: o for o in json.load(open(sys.argv[1]))["items"]}
name, directory = sys.argv[2:]
statefulset = objects["StatefulSet"]["spec"]
pod = (objects["Pod"] if objects["Pod"]["metadata"]["name"] == name
       else statefulset["template"])["spec"]
(container,) = pod["containers"]
security = pod["securityContext"] | container["securityContext"]
volumes = {v["name"]: v for v in pod["volumes"]}
claims = [c["metadata"]["name"] for c in statefulset["volumeClaimTemplates"]]


def give_to_group(path, mode):
    os.chown(path, 0, security["fsGroup"])
    os.chmod(path, mode)


def make_directory(path, mode):
    os.makedirs(path)
    give_to_group(path, mode)


def write_secret(path, source):
    """The files are links into a directory that is replaced atomically."""
    secret = objects["Secret"]
    assert source["secretName"] == secret["metadata"]["name"]
    make_directory(path, 0o3777)
    make_directory(f"{path}/..version", 0o2755)
    os.symlink("..version", f"{path}/..data")
    for key, value in secret["data"].items():
        with open(f"{path}/..data/{key}", "wb") as file:
            file.write(base64.b64decode(value))
        give_to_group(file.name, source["defaultMode"] | 0o440)
        os.symlink(f"..data/{key}", f"{path}/{key}")


def create_volume(volume, path):
    if volume in claims:
        make_directory(path, 0o2775)
        make_directory(f"{path}/lost+found", 0o2770)
    elif "emptyDir" in volumes[volume]:
        make_directory(path, 0o2777)
    else:
        write_secret(path, volumes[volume]["secret"])


def value_of(variable):
    if "value" in variable:
        return variable["value"]
    assert variable["valueFrom"]["fieldRef"]["fieldPath"] == "metadata.name"
    return name


env = {v["name"]: value_of(v) for v in container.get("env", [])}
args = [
    f"--name={name}",
    f"--hostname={name}",
    f"--user={security['runAsUser']}:{security['runAsGroup']}",
    f"--group-add={security['fsGroup']}",
    f"--read-only={security['readOnlyRootFilesystem']}",
    "--read-only-tmpfs=false",
    f"--stop-timeout={pod['terminationGracePeriodSeconds']}",
]
if "limits" in container["resources"]:
    args.append(f"--memory={container['resources']['limits']['memory'].rstrip('i')}")
if not security["allowPrivilegeEscalation"]:
    args.append("--security-opt=no-new-privileges")
args += [f"--cap-drop={c}" for c in security["capabilities"]["drop"]]
args += [f"--env={key}={value}" for key, value in env.items()]
for mount in container["volumeMounts"]:
    path = f"{directory}/{mount['name']}"
    if not os.path.exists(path):
        create_volume(mount["name"], path)
    access = "ro" if mount.get("readOnly") else "rw"
    args.append(f"--mount=type=bind,src={path},dst={mount['mountPath']},{access}")
if "command" in container:
    args.append(f"--entrypoint={json.dumps(container['command'])}")
args.append("localhost/tallyfs")
args += [re.sub(r"\$\((\w+)\)", lambda m: env[m[1]], a) for a in container.get("args", [])]
print("\n".join(args))
