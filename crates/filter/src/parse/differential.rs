//! Compares the parser with the released one, on generated conditions, mutations of them and token soup.
//!
//! Both must build the same tree, or both must refuse. The parser accepts more in two ways only: its depth limit counts
//! nothing but parentheses and NOT, and whitespace may precede the period in `header ._name`.

use std::collections::BTreeMap;

use super::{condition, reference};

const CASES: usize = 300_000;

const GAPS: &[&str] = &[
    "",
    "",
    "",
    "  ",
    "\t",
    "\n",
    "\r",
    "\r\n",
    "\u{b}",
    "\u{c}",
    "\u{85}",
    "\u{a0}",
    "\u{2003}",
    "\u{2028}",
    "\u{3000}",
    "/**/",
    "/* ' */",
    "/*/**/*/",
    "/***/",
    "/*/ */",
    "/*+ x */",
    "/*!*/",
    "/*!123*/",
    "/*! /*! x */ */",
    "/*! -- x */",
    "--\n",
    "-- x\ry\n",
    "--/*\n",
];
const NAMES: &[&str] = &[
    "region",
    "Region",
    "_x",
    "a1",
    "a$#@",
    "größe",
    "键",
    "e1",
    "b",
    "r",
    "n",
    "nq",
    "q",
    "u",
    "x",
    "L",
    "\"x-y\"",
    "\"\"",
    "\"a\"\"b\"",
    "`a``b`",
    "'a''b'",
    "''",
    "\"a\\\"",
    "$",
    "$1",
    "$a_٣",
    "?",
    "?1",
    "?½",
    "#a",
    "##",
    "#=",
    "#\t",
    "#'",
    "@a",
    "@@a",
    "@@@",
    "@(",
    "@-",
    "@@>",
    "@@'",
];
const LITERALS: &[&str] = &[
    "'a'",
    "'eu'",
    "''",
    "''''",
    "'a''b'",
    "'''a'''",
    "'\\'",
    "'\\n'",
    "'a%_\\%'",
    "'é\n\0'",
    "'--'",
    "'/*'",
    "'\"'",
    "0",
    "007",
    "1.",
    ".5",
    "1.50",
    "1e5",
    "1E+5",
    "1.e-5",
    ".5e1",
    "5L",
    "1.5e3L",
    "99999999999999999999999",
];
const SOUP: &[&str] = &[
    "key",
    "value",
    "header",
    "header.",
    ".",
    "._",
    "=",
    "==",
    "<>",
    "!=",
    "(",
    ")",
    ",",
    "not",
    "and",
    "or",
    "in",
    "like",
    "is",
    "null",
    "notnull",
    "isnull",
    "escape",
    "any",
    "all",
    "xor",
    "between",
    "ilike",
    "true",
    "select",
    "collate",
    "<",
    ">",
    "<=>",
    "=>",
    ":=",
    "!",
    "&&",
    "||",
    "~~",
    "-",
    "+",
    "*",
    "/",
    "%",
    "::",
    ":",
    ";",
    "[",
    "]",
    "{",
    "}",
    "(+)",
    "'",
    "\"",
    "`",
    "\\",
    "$",
    "$$",
    "$a$",
    "?",
    "#",
    "@",
    "@@",
    "/*",
    "*/",
    "/*!",
    "--",
    "0x",
    "0x1f",
    "1_0",
    "e",
    "E",
    "L",
    "l",
    "_",
    "N'a'",
    "E'a'",
    "x'61'",
    "b'1'",
    "r'a'",
    "U&'a'",
    "q'[a]'",
    "_utf8",
    "date",
    "lıke",
    "iſ",
    "\u{212a}ey",
    "\u{200b}",
    "\u{feff}",
    "\0",
    "٣",
    "\u{301}",
    "😀",
];

/// A seeded generator (xorshift64*), so that every run compares the same texts.
struct Generator(u64);

impl Generator {
    fn below(&mut self, end: usize) -> usize {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        (self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 33) as usize % end
    }

    fn pick(&mut self, choices: &[&'static str]) -> &'static str {
        choices[self.below(choices.len())]
    }

    fn any_token(&mut self) -> &'static str {
        let lists = [SOUP, SOUP, SOUP, &SOUP[..20], NAMES, LITERALS, GAPS, sqlparser::keywords::ALL_KEYWORDS];
        let list = lists[self.below(lists.len())];
        self.pick(list)
    }

    fn comparison(&mut self, tokens: &mut Vec<&'static str>) {
        if self.below(2) == 0 {
            tokens.push(self.pick(&["key", "KEY", "value", "Value", "\"key\"", "`VALUE`"]));
        } else {
            let names = if self.below(3) == 0 { sqlparser::keywords::ALL_KEYWORDS } else { NAMES };
            tokens.extend([
                self.pick(&["header", "HEADER", "\"Header\"", "`header`"]),
                ".",
                self.pick(names),
            ]);
        }
        let form = self.pick(&[
            "= _",
            "== _",
            "<> _",
            "!= _",
            "like _",
            "NOT Like _",
            "in ( _ )",
            "not IN ( _ , _ )",
            "is null",
            "IS NOT NULL",
            "not null",
        ]);
        tokens.extend(form.split(' ').map(|token| if token == "_" { self.pick(LITERALS) } else { token }));
    }

    fn expression(&mut self, depth: usize, tokens: &mut Vec<&'static str>) {
        match if depth == 0 { 0 } else { self.below(7) } {
            0..=2 => self.comparison(tokens),
            3 => {
                tokens.push(self.pick(&["not", "NOT"]));
                self.expression(depth - 1, tokens);
            }
            4 => {
                tokens.push("(");
                self.expression(depth - 1, tokens);
                tokens.push(")");
            }
            _ => {
                self.expression(depth - 1, tokens);
                tokens.push(self.pick(&["and", "AND", "or", "Or"]));
                self.expression(depth - 1, tokens);
            }
        }
    }

    fn join(&mut self, tokens: &[&str]) -> String {
        let (mut text, plain) = (String::new(), self.below(2) == 0);
        for token in tokens {
            match self.below(40) {
                0 => text.extend([self.pick(&["/*!", "/*!50110 "]), token, "*/"]),
                _ => text.push_str(token),
            }
            text.push_str(if plain || self.below(2) == 0 { " " } else { self.pick(GAPS) });
        }
        text
    }

    /// A condition near one of the limits.
    fn large(&mut self) -> String {
        let mut tokens = Vec::new();
        match self.below(5) {
            0 => return format!("key like '{}'", self.pick(&["a", "\\%", "_"]).repeat(254 + self.below(5))),
            1 => return format!("key = '{}'", "a".repeat(4086 + self.below(5))),
            2 => {
                let count = 192 + self.below(10);
                while tokens.len() < count {
                    self.comparison(&mut tokens);
                    tokens.push(self.pick(&["and", "or"]));
                }
                tokens.pop();
            }
            _ => {
                for _ in 0..10 + self.below(13) {
                    let level = self.pick(&["(", "(", "(", "(", "not", "not", "not", "key is null or ("]);
                    tokens.extend(level.split(' '));
                }
                let open = tokens.iter().filter(|token| **token == "(").count();
                self.comparison(&mut tokens);
                tokens.extend([")"].repeat(open));
            }
        }
        tokens.join(" ")
    }

    fn case(&mut self) -> String {
        let mut tokens = Vec::new();
        self.expression(2, &mut tokens);
        match self.below(100) {
            0 => self.large(),
            1..30 => self.join(&tokens),
            30..60 => {
                for _ in 0..=self.below(2) {
                    let at = self.below(tokens.len());
                    match self.below(3) {
                        0 => tokens[at] = self.any_token(),
                        1 => tokens.insert(at + self.below(2), self.any_token()),
                        _ => drop(tokens.remove(at)),
                    }
                }
                self.join(&tokens)
            }
            60..85 => {
                let mut text: Vec<char> = self.join(&tokens).chars().collect();
                for _ in 0..=self.below(2) {
                    let at = self.below(text.len());
                    let insertion = match self.below(3) {
                        0 => String::new(),
                        1 => char::from(self.below(128) as u8).to_string(),
                        _ => self.any_token().to_owned(),
                    };
                    text.splice(at..at + self.below(2), insertion.chars());
                }
                text.into_iter().collect()
            }
            _ => {
                let soup: String = (0..=self.below(4)).map(|_| self.any_token()).collect();
                self.pick(&["_", "header._ = 'a'", "key = _", "key _ 'a'", "key _", "_ key is null"])
                    .replace('_', &soup)
            }
        }
    }
}

fn compare(text: &str) -> &'static str {
    match (reference::condition(text, reference::DEPTH_MAX), condition(text)) {
        (Ok(old), Ok(new)) if old == new => "both accept",
        (Err(_), Err(_)) => "both refuse",
        (Err(old), Ok(_)) if old.0.starts_with("Unexpected character '_'") => {
            assert_eq!(compare(&text.replace("._", ". _")), "both accept", "{text:?}");
            "newly accepted: a gap before ._name"
        }
        (Err(_), Ok(new)) if reference::condition(text, 64).is_ok_and(|old| old == new) => {
            "newly accepted: depth"
        }
        (old, new) => {
            println!("{text:?}: {:?}, now {:?}", old.map(drop), new.map(drop));
            "different"
        }
    }
}

#[test]
fn agrees_with_the_released_parser() {
    let run = || {
        let (mut generator, mut counts) = (Generator(0x9e37_79b9_7f4a_7c15), BTreeMap::new());
        for _ in 0..CASES {
            *counts.entry(compare(&generator.case())).or_insert(0) += 1;
        }
        counts
    };
    // Unoptimised, sqlparser needs more than a test's stack at the raised depth limit.
    let counts = std::thread::Builder::new().stack_size(64 << 20).spawn(run).unwrap().join().unwrap();
    println!("{counts:#?}");
    assert_eq!(counts.get("different"), None);
    assert!(counts["both accept"] > CASES / 4 && counts["both refuse"] > CASES / 4);
}
