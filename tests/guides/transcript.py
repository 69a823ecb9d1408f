# SPDX-License-Identifier: Apache-2.0
"""Check that the examples of a document print what it shows.

usage: transcript.py DOCUMENT [HEADING...]
       transcript.py --shown FILE... <SHOWN

The first form prints a shell script that runs the examples and checks their output.
In Markdown, an example is an sh block that is not marked "not tested", and a text
block right after it has lines that it must print. In plain text, an example is a
line that begins with "  $ ", and those lines follow it. "..." matches any text.
The sections with the given headings are omitted.

After the comment <!-- varies -->, only the shape of each line must be printed: the
words, but not the spacing or the figures. The second form checks in that way that
the files have the lines on standard input, where a final backslash joins two lines.
"""
import re
import shlex
import sys
import textwrap

# A word that differs between runs: a number, time, ID or host name, all of which
# have a digit, or an author, a unit, an absolute path, a quoted name or a mark in a table.
FIGURE = re.compile(r'.*[\d@].*|\(?/.*|".*"|([KMG]i)?B\W?|[mµu]?s|[*-]')
# Words that depend on an election, or on how busy and full the machine is.
ALTERNATIVES = ("leader|follower", "healthy|degraded", "OK|WARN|WARNING", "failure|failures",
                "put|rename")  # a pause splits an editor's save
# This heading is printed only on a terminal.
HISTORY_HEADING = "revision time operation author path"


def exact(text):
    return ".*".join(map(re.escape, text.split("...")))


def word_shape(word):
    if word.startswith("{"):  # JSON
        return re.sub(r"\d+", r"\\d+", exact(word))
    if word == "..." or FIGURE.fullmatch(word):
        return ".+"
    for choices in ALTERNATIVES:
        if word.rstrip(",") in choices.split("|"):
            return f"({choices})(,|:.+)?"  # reasons follow a colon
    return exact(word)


def shape(line):
    # A run of figures is one figure: "5s" may become "1m 5s".
    words = re.sub(r"\.\+( \.\+)+", ".+", " ".join(map(word_shape, line.split())))
    return " *" + words.replace(" ", " +") + " *"


def significant(text):
    return [line for line in text.replace("\\\n", "").splitlines()
            if " ".join(line.split()) not in ("", "...", HISTORY_HEADING)]


def markdown_examples(text):
    pattern = (r"^(<!-- not tested[^\n]*\n)?```sh\n(.*?)^```\n"
               r"(?:\n(<!-- varies -->\n)?```text\n(.*?)^```\n)?")
    return [(commands, output, varies)
            for untested, commands, varies, output in re.findall(pattern, text, re.M | re.S)
            if not untested]


def plain_examples(text):
    pattern = r"^  \$ (.*\n)((?:  (?!\$ ).*\n)*)"
    return [(command, textwrap.dedent(output), False)
            for command, output in re.findall(pattern, text, re.M)]


def print_script(path, *omitted):
    with open(path, encoding="utf-8") as document:
        text = document.read()
    for heading in omitted:
        text, count = re.subn(rf"^## {re.escape(heading)}\n.*?(?=^## )", "", text, 0, re.M | re.S)
        assert count == 1, f"{path} has no section {heading}"
    examples = (markdown_examples if path.endswith(".md") else plain_examples)(text)
    assert examples, f"{path} has no examples"
    for commands, output, varies in examples:
        print('{ %s} >"$TMPDIR/out"' % commands)
        print('cat "$TMPDIR/out"')
        lines = significant(output)
        for line in dict.fromkeys(lines):
            print('[ "$(grep -cxP -e %s "$TMPDIR/out")" -ge %d ]'
                  % (shlex.quote(shape(line) if varies else exact(line)), lines.count(line)))


def check_shown(paths):
    printed = []
    for path in paths:
        with open(path, encoding="utf-8", errors="replace") as file:
            printed += file.read().splitlines()
    missing = [line for line in significant(sys.stdin.read())
               if not any(re.fullmatch(shape(line), actual) for actual in printed)]
    sys.exit("\n".join(f"shown, but not printed: {line}" for line in missing) or None)


if sys.argv[1] == "--shown":
    check_shown(sys.argv[2:])
else:
    print_script(*sys.argv[1:])
