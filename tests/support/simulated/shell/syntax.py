"""Parse POSIX shell into tuples whose first item names the construct.

A word is a list of parts: (kind, is_quoted, ...), where the kind is text, variable, command or arithmetic.
"""

import re
from functools import lru_cache


class Unsupported(BaseException):
    """The simulator lacks something that a script uses. Not an Exception, so that the product cannot handle it."""


_BLANK = re.compile(r"(?:[ \t]|\\\n)*(?:#.*)?")
_KEYWORD = re.compile(r"(?:if|while|until|for|case|\{|!)(?=\s)|\(")
_CLOSER = re.compile(r"(?:then|elif|else|fi|do|done|esac|\})(?![^\s;&|)<>])|\)|;;|\Z")
_FUNCTION = re.compile(r"([\w-]+)\(\)")
_REDIRECT = re.compile(r"(\d?)(<<-?|>>|<>|>&|<&|>|<)")
_ASSIGNMENT = re.compile(r"([A-Za-z_]\w*)=")
_NAME = re.compile(r"[A-Za-z_]\w*|[\d@*#?$!]")
_BRACED = re.compile(r"\{(#(?=\w))?(\w+|[@*#?])(:?[-=+?]|%%?|##?|(?=\}))")
_WORD_END = " \t\n;&|()<>"


@lru_cache(maxsize=4096)
def parse(text):
    parser = _Parser(text)
    tree = parser.sequence()
    if parser.at < len(text):
        parser.fail()
    return tree


@lru_cache
def _plain(stops, quoted):
    return re.compile("[^" + re.escape(stops + "\\$`" + ("" if quoted else "'\"")) + "]+")


class _Parser:
    def __init__(self, text):
        self.text, self.at, self.heredocs = text, 0, []

    def fail(self):
        raise Unsupported(f"shell syntax at: {self.text[self.at : self.at + 80]!r}")

    def match(self, pattern):
        if found := pattern.match(self.text, self.at):
            self.at = found.end()
        return found

    def take(self, token):
        self.match(_BLANK)
        if found := self.text.startswith(token, self.at):
            self.at += len(token)
        return found

    def expect(self, token):
        self.newlines()
        if not self.take(token):
            self.fail()

    def newlines(self):
        while self.take("\n"):
            for body, delimiter, is_literal in self.heredocs:
                end = (self.text + "\n").index(f"\n{delimiter}\n", self.at - 1) + 1
                text, self.at = self.text[self.at : end], min(len(self.text), end + len(delimiter) + 1)
                body.extend([("text", True, text)] if is_literal else _Parser(text).word("", quoted=True))
            self.heredocs = []

    def sequence(self, closer=None):
        commands = []
        while self.newlines() or not _CLOSER.match(self.text, self.at):
            command = self.pipeline()
            while (both := self.take("&&")) or self.take("||"):
                self.newlines()
                command = ("chain", both, command, self.pipeline())
            commands.append(("background", command) if self.take("&") else command)
            if not self.text.startswith(";;", self.at):
                self.take(";")
        if closer:
            self.expect(closer)
        return ("sequence", commands)

    def pipeline(self):
        if self.take("! "):
            return ("not", self.pipeline())
        commands = [self.command()]
        while not self.text.startswith("||", self.at) and self.take("|"):
            self.newlines()
            commands.append(self.command())
        return ("pipe", commands) if commands[1:] else commands[0]

    def command(self):
        self.match(_BLANK)
        if function := self.match(_FUNCTION):
            self.newlines()
            return ("function", function[1], self.command())
        redirects, assignments, words = [], [], []
        if keyword := self.match(_KEYWORD):
            compound = self.compound(keyword[0])
            while self.redirect(redirects):
                pass
            return ("redirected", compound, redirects) if redirects else compound
        while True:
            if self.redirect(redirects):
                continue
            if not words and (assignment := self.match(_ASSIGNMENT)):
                assignments.append((assignment[1], self.word()))
            elif word := self.word():
                words.append(word)
            else:
                return ("simple", assignments, words, redirects) if assignments or words or redirects else self.fail()

    def compound(self, keyword):
        match keyword:
            case "(":
                return ("subshell", self.sequence(")"))
            case "{":
                return self.sequence("}")
            case "if":
                condition, body = self.sequence("then"), self.sequence()
                if self.take("elif"):
                    return ("if", condition, body, self.compound("if"))
                self.take("else")
                return ("if", condition, body, self.sequence("fi"))
            case "for":
                self.match(_BLANK)
                name = self.match(_NAME)[0]
                words = self.words() if self.take("in") else [[("variable", True, "@", "", None)]]
                self.take(";")
                self.expect("do")
                return ("for", name, words, self.sequence("done"))
            case "case":
                self.match(_BLANK)
                subject, branches = self.word(), []
                self.expect("in")
                while self.newlines() or not self.take("esac"):
                    self.take("(")
                    patterns = self.words()
                    while self.take("|"):
                        patterns += self.words()
                    self.expect(")")
                    branches.append((patterns, self.sequence()))
                    self.take(";;")
                return ("case", subject, branches)
        return ("while", keyword == "while", self.sequence("do"), self.sequence("done"))

    def redirect(self, redirects):
        self.match(_BLANK)
        if not (found := self.match(_REDIRECT)):
            return False
        self.match(_BLANK)
        operator, target = found[2], self.word() or self.fail()
        if operator == "<<":
            (_, is_literal, delimiter), target = target[-1], []
            self.heredocs.append((target, delimiter, is_literal))
        redirects.append((int(found[1] or operator[0] == ">"), operator, target))
        return True

    def words(self):
        return list(iter(lambda: self.match(_BLANK) and self.word(), []))

    def word(self, stops=_WORD_END, quoted=False):
        parts, text, plain = [], self.text, _plain(stops, quoted)
        while self.at < len(text) and (first := text[self.at]) not in stops:
            if found := self.match(plain):
                parts.append(("text", quoted, found[0]))
                continue
            self.at += 1
            if first == "'":
                end = text.index("'", self.at)
                parts.append(("text", True, text[self.at : end]))
                self.at = end + 1
            elif first == '"':
                parts += self.word('"', quoted=True) or [("text", True, "")]
                self.at += 1
            elif first == "\\":
                escaped, self.at = text[self.at], self.at + 1
                if escaped != "\n":
                    parts.append(("text", True, "\\" * (quoted and escaped not in "$`\\" + stops) + escaped))
            else:
                parts.append(self.expansion(quoted) if first == "$" else self.fail())
        return parts

    def expansion(self, quoted):
        if self.text.startswith("((", self.at):
            start, depth = self.at, 0
            while depth or self.at == start:
                depth += {"(": 1, ")": -1}.get(self.text[self.at], 0)
                self.at += 1
            return ("arithmetic", quoted, _Parser(self.text[start + 2 : self.at - 2]).word(""))
        if self.text.startswith("(", self.at):
            self.at += 1
            return ("command", quoted, self.sequence(")"))
        if self.text.startswith("{", self.at):
            length, name, operator = (self.match(_BRACED) or self.fail()).groups()
            operand = self.word("}")
            self.at += 1
            return ("variable", quoted, name, "length" if length else operator, operand)
        name = self.match(_NAME)
        return ("variable", quoted, name[0], "", None) if name else ("text", quoted, "$")
