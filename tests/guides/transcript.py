# SPDX-License-Identifier: Apache-2.0
"""Print a shell script that runs a document's examples and checks their output.

usage: transcript.py DOCUMENT

In Markdown, an example is an sh block that is not marked "not tested", and a text
block right after it has lines that it must print. In plain text, an example is a
line that begins with "  $ ", and those lines follow it. "..." matches any text.
"""
import re
import shlex
import sys
import textwrap


def markdown_examples(text):
    pattern = r"^(<!-- not tested[^\n]*\n)?```sh\n(.*?)^```\n(?:\n```text\n(.*?)^```\n)?"
    return [(commands, output)
            for untested, commands, output in re.findall(pattern, text, re.M | re.S)
            if not untested]


def plain_examples(text):
    pattern = r"^  \$ (.*\n)((?:  (?!\$ ).*\n)*)"
    return [(command, textwrap.dedent(output))
            for command, output in re.findall(pattern, text, re.M)]


def main(path):
    with open(path) as document:
        examples = (markdown_examples if path.endswith(".md") else plain_examples)(document.read())
    assert examples, f"{path} has no examples"
    for commands, output in examples:
        print('{ %s} >"$TMPDIR/out"' % commands)
        print('cat "$TMPDIR/out"')
        lines = output.splitlines()
        for line in dict.fromkeys(lines):
            pattern = ".*".join(map(re.escape, line.split("...")))
            print('[ "$(grep -cxP -e %s "$TMPDIR/out")" -ge %d ]'
                  % (shlex.quote(pattern), lines.count(line)))


main(sys.argv[1])
