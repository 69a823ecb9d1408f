/* SPDX-License-Identifier: Apache-2.0
 *
 * The rows of op_table.h for blobs. Only that file includes this one.
 */
// clang-format off

#undef SECTION
#define SECTION "Blobs"

OP(blob_get,
    KEY_ARG,
    .routes = {V1 "blob/get"}, .methods = OP_GET, .role = OP_READONLY,
    .kind = OP_READ, .barrier = OP_BARRIER_ALL, .space = TALLY_SPACE_BLOBS,
    .flags = OP_TENANT | OP_IF_MATCH | OP_IF_CHANGED | OP_RANGE | OP_POINT,
    .help = "read a blob",
    .result = "application/octet-stream")

OP_LIKE(blob_download, blob_get,
    .routes = {"/db/internal/v1/blob/download"}, .methods = OP_GET | OP_POST,
    .role = OP_ADMIN, .kind = OP_READ, .barrier = OP_BARRIER_ALL,
    .space = TALLY_SPACE_BLOBS,
    .flags = OP_TENANT | OP_IF_MATCH | OP_IF_CHANGED | OP_RANGE | OP_POINT,
    .help = "read a blob through the private listener",
    .for_tenants = true,
    .result = "application/octet-stream")

OP(blob_set,
    ARG(key, PATH, ARG_POSITIONAL | ARG_TARGET,
        "the key, unless it is a form field")
    TTL_ARG,
    .routes = {V1 "blob/set"}, .methods = OP_POST | OP_PUT,
    .role = OP_READWRITE, .kind = OP_WRITE, .space = TALLY_SPACE_BLOBS,
    .flags = CREATES | OP_IF_MATCH | OP_RAW_BODY | OP_STREAMED,
    .help = "store a blob",
    .details = "The blob becomes visible once a majority has all of it.",
    .result = REVISION_RESULT)

OP(blob_delete,
    KEY_ARG,
    .routes = {V1 "blob/delete"}, .methods = OP_POST | OP_DELETE,
    .role = OP_READWRITE, .kind = OP_WRITE, .space = TALLY_SPACE_BLOBS,
    .flags = OP_TENANT | OP_IF_MATCH | OP_ACCEPTED,
    .help = "delete a blob",
    .result = "{revision, version}; the status is 202")

OP_LIKE(blob_iterate, iterate,
    .routes = {V1 "blob/iterate/prefix"}, .methods = OP_GET,
    .role = OP_READONLY, .kind = OP_LIST, .barrier = OP_BARRIER_ALL,
    .space = TALLY_SPACE_BLOBS, .flags = OP_TENANT | OP_POINT,
    .help = "list the blobs that have a prefix",
    .result = "{data: [KEY], more?}; objects have size instead of value")

OP(blob_verify,
    KEY_ARG,
    .routes = {V1 "blob/verify"}, .methods = OP_POST, .role = OP_READWRITE,
    .kind = OP_READ, .barrier = OP_BARRIER_ALL, .space = TALLY_SPACE_BLOBS,
    .flags = OP_TENANT, .slow = true, .cli = "blob verify",
    .ctl = "ctl/blob/verify",
    .help = "verify and repair this node's chunks of a blob",
    .result = "{size, chunks, damaged, repaired}")

OP(blob_chunk_get,
    ARG(hash, TEXT, ARG_OPERAND, "the chunk's hash in hexadecimal")
    ARG(offset, U64, 0,
        "skip this many bytes; skipping all of them only verifies the chunk")
    ARG(length, U64, 0, "return at most this many bytes (default or 0: all)"),
    .routes = {V1 "blob/chunk"}, .methods = OP_GET, .role = OP_READONLY,
    .space = TALLY_SPACE_BLOBS, .flags = OP_TENANT,
    .help = "read one chunk, or part of it",
    .details = "Like every request that names chunks, it fails with TALLY_ENODATA if no node has one.",
    .result = "application/octet-stream")

OP(blob_chunk_set,
    ARG(use_margin, BOOL, 0,
        "exceed the limit churn_bytes by up to a quarter, as blob/patch does"),
    .routes = {V1 "blob/chunk"}, .methods = OP_POST | OP_PUT,
    .role = OP_READWRITE, .kind = OP_WRITE, .space = TALLY_SPACE_BLOBS,
    .flags = OP_TENANT | OP_GROWS | OP_RAW_BODY | OP_STREAMED,
    .help = "store the body, 1 byte to 4 MiB, as one chunk",
    .result = "{hash}")

OP(blob_patch,
    ARG(hash, TEXT, ARG_OPERAND, "the stored chunk's hash in hexadecimal")
    ARG(size, U64, ARG_REQUIRED, "the new chunk's size in bytes",
        .max = BLOB_CHUNK)
    ARG(extents, BYTES, ARG_BODY,
        "for each write, its offset and length as 32-bit little-endian numbers, and its bytes",
        .max = CHUNK_PATCH_BYTES_MAX),
    .routes = {V1 "blob/patch"}, .methods = OP_POST, .role = OP_READWRITE,
    .kind = OP_WRITE, .space = TALLY_SPACE_BLOBS,
    .flags = OP_TENANT | OP_GROWS | OP_RAW_BODY,
    .help = "store a modified copy of a chunk",
    .details = "The copy is cut or padded with zeros to the size. "
        "This needs the right to read the chunk, and counts against quotas like an upload of the whole copy.",
    .result = "{hash}")

OP(blob_retain,
    ARG(hashes, BYTES, ARG_BODY, "32 bytes for each chunk",
        .max = BLOB_CHUNKS_MAX * BLOB_HASH_LEN),
    .routes = {V1 "blob/retain"}, .methods = OP_POST, .role = OP_READONLY,
    .kind = OP_WRITE, .space = TALLY_SPACE_BLOBS,
    .flags = OP_TENANT | OP_RAW_BODY,
    .help = "retain stored chunks for another blobs.grace",
    .details = "Repeat this during a slow upload, or while reading a blob that may be replaced.",
    .result = STATUS_RESULT)

OP(blob_commit,
    ARG(key, PATH, ARG_TARGET, "the key")
    ARG(size, U64, 0, "the blob's size in bytes")
    ARG(hashes, BYTES, ARG_BODY, "32 bytes for each chunk",
        .max = BLOB_CHUNKS_MAX * BLOB_HASH_LEN)
    ARG(revision, U64, 0, "the expected revision")
    ARG(in_place, BOOL, 0,
        "this edits the blob rather than replacing it, so open files see it")
    ARG(is_inline, BOOL, 0,
        "the body is the content itself, of at most max_inline_blob_size bytes (see the status)")
    TTL_ARG,
    .routes = {V1 "blob/commit"}, .methods = OP_POST, .role = OP_READWRITE,
    .kind = OP_WRITE, .space = TALLY_SPACE_BLOBS,
    .flags = ON_FILE | CREATES | OP_IF_MATCH | OP_RAW_BODY,
    .help = "create a blob from stored chunks",
    .details = "Every chunk but the last must have 4 MiB.",
    .result = REVISION_RESULT)
