//! Translates the syntax of `java.util.regex.Pattern` to that of fancy-regex.
//!
//! The two interpret many patterns differently: in Java `\w` and `(?i)` are ASCII only, `\h` is a space, `\<` is a literal and `[\w-.]` is
//! valid. So every construct is parsed instead of passed through, and one without an exact translation is an error.

/// Java's line terminators, as the contents of a character class.
const LINE_TERMINATORS: &str = r"\n\r\x{85}\x{2028}\x{2029}";
const POSIX_CLASSES: [&str; 13] = [
    "Lower", "Upper", "ASCII", "Alpha", "Digit", "Alnum", "Punct", "Graph", "Print", "Blank", "Cntrl",
    "XDigit", "Space",
];

/// A construct that is invalid in Java, or has no translation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the pattern is invalid or not supported from `{0}` on")]
pub(super) struct Untranslatable(String);

#[derive(Clone, Copy, Default)]
struct Flags {
    ignore_case: bool,
    unicode_case: bool,
    unicode_classes: bool,
    dot_all: bool,
}

/// A regex element that matches exactly one character.
enum Atom {
    Literal(char),
    Class(String),
}

/// The state of a translation. Its methods return `None` for input that is [`Untranslatable`].
#[derive(Default)]
struct Translator<'a> {
    rest: &'a str,
    flags: Flags,
    /// For each open group, the flags to restore when it closes.
    outer_flags: Vec<Flags>,
    /// True if a quantifier may follow the previous token.
    is_repeatable: bool,
}

pub(super) fn translate(pattern: &str) -> Result<String, Untranslatable> {
    let mut translator = Translator { rest: pattern, ..Translator::default() };
    let mut out = String::new();
    while !translator.rest.is_empty() {
        let rest = translator.rest;
        out += &translator.translate_token().ok_or_else(|| Untranslatable(rest.to_owned()))?;
    }
    Ok(out)
}

impl<'a> Translator<'a> {
    fn eat(&mut self, prefix: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(prefix) else { return false };
        self.rest = rest;
        true
    }

    fn eat_any(&mut self, prefixes: &[&'static str]) -> Option<&'static str> {
        prefixes.iter().copied().find(|prefix| self.eat(prefix))
    }

    fn take(&mut self, bytes: usize) -> Option<&'a str> {
        let (taken, rest) = self.rest.split_at_checked(bytes)?;
        self.rest = rest;
        Some(taken)
    }

    fn take_char(&mut self) -> Option<char> {
        let c = self.rest.chars().next()?;
        self.take(c.len_utf8()).map(|_| c)
    }

    fn take_until(&mut self, end: &str) -> Option<&'a str> {
        let (taken, rest) = self.rest.split_once(end)?;
        self.rest = rest;
        Some(taken)
    }

    fn translate_token(&mut self) -> Option<String> {
        let was_repeatable = std::mem::replace(&mut self.is_repeatable, true);
        if let Some(start) = self.eat_any(&["*", "+", "?", "{"]) {
            return self.translate_quantifier(start).filter(|_| was_repeatable);
        }
        if let Some(same) = self.eat_any(&["|", "^", r"\A", r"\z", r"\b", r"\B"]) {
            self.is_repeatable = false;
            return Some(same.to_owned());
        }
        Some(match self.eat_any(&["(", ")", "$", r"\Z", ".", r"\Q"]) {
            Some("(") => self.translate_group_start()?,
            Some(")") => {
                self.flags = self.outer_flags.pop()?;
                ")".to_owned()
            }
            Some("$" | r"\Z") => format!(r"(?=(?:\r\n|[{LINE_TERMINATORS}])?\z)"),
            Some(".") if self.flags.dot_all => "(?s:.)".to_owned(),
            Some(".") => format!("[^{LINE_TERMINATORS}]"),
            Some(_) => {
                let quoted = self.take_until(r"\E").unwrap_or_else(|| std::mem::take(&mut self.rest));
                quoted.chars().map(|c| self.translate_standalone_atom(Atom::Literal(c))).collect()
            }
            None => match self.rest.as_bytes() {
                [b'\\', b'1'..=b'9' | b'k', ..] => self.translate_back_reference()?,
                _ => self.parse_atom().map(|atom| self.translate_standalone_atom(atom))?,
            },
        })
    }

    fn translate_quantifier(&mut self, start: &str) -> Option<String> {
        self.is_repeatable = false;
        let mut out = start.to_owned();
        if start == "{" {
            let bounds = self.take_until("}")?;
            let (min, max) = bounds.split_once(',').unwrap_or((bounds, ""));
            let min: u32 = min.parse().ok()?;
            if bounds.contains('+') || (!max.is_empty() && max.parse::<u32>().ok()? < min) {
                return None;
            }
            out = format!("{{{bounds}}}");
        }
        Some(out + self.eat_any(&["?", "+"]).unwrap_or_default())
    }

    /// Translates the start of a group, after its `(`.
    fn translate_group_start(&mut self) -> Option<String> {
        self.is_repeatable = false;
        self.outer_flags.push(self.flags);
        if !self.eat("?") {
            return Some("(".to_owned());
        }
        if let Some(kind) = self.eat_any(&["=", "!", "<=", "<!", ">"]) {
            return Some(format!("(?{kind}"));
        }
        if self.eat_any(&["<", "P<"]).is_some() {
            return Some(format!("(?<{}>", self.take_until(">")?));
        }
        let mut on = true;
        loop {
            match self.take_char()? {
                '-' => on = false,
                'i' => self.flags.ignore_case = on,
                's' => self.flags.dot_all = on,
                'u' => self.flags.unicode_case = on,
                'U' => (self.flags.unicode_classes, self.flags.unicode_case) = (on, on),
                ':' => return Some("(?:".to_owned()),
                ')' => return self.outer_flags.pop().map(|_| String::new()),
                _ => return None,
            }
        }
    }

    fn translate_back_reference(&mut self) -> Option<String> {
        let reference = match self.eat(r"\k<") {
            true => format!(r"\k<{}>", self.take_until(">")?),
            false => {
                self.take(2).filter(|_| !self.rest.starts_with(|c: char| c.is_ascii_digit()))?.to_owned()
            }
        };
        (!self.flags.ignore_case).then_some(reference)
    }

    /// Translates an atom that is outside a character class.
    fn translate_standalone_atom(&self, atom: Atom) -> String {
        let class = match atom {
            Atom::Literal(c) => format!("[{}]", self.format_class_range(c, c)),
            Atom::Class(class) => class,
        };
        if self.flags.ignore_case && self.flags.unicode_case { format!("(?i:{class})") } else { class }
    }

    /// Formats a range as the contents of a character class. If case is ignored, adds both cases of its ASCII letters.
    fn format_class_range(&self, first: char, last: char) -> String {
        let mut out = format!(r"\x{{{:x}}}-\x{{{:x}}}", u32::from(first), u32::from(last));
        if self.flags.ignore_case {
            let letters = (first..=last.min('z')).filter(char::is_ascii_alphabetic);
            out.extend(letters.flat_map(|c| [c.to_ascii_lowercase(), c.to_ascii_uppercase()]));
        }
        out
    }

    fn parse_atom(&mut self) -> Option<Atom> {
        match self.take_char()? {
            '[' => self.translate_class().map(Atom::Class),
            '\\' => self.parse_escape(),
            c => Some(Atom::Literal(c)),
        }
    }

    /// Translates a character class, after its `[`.
    fn translate_class(&mut self) -> Option<String> {
        let negation = self.eat_any(&["^"]).unwrap_or_default();
        let mut items = String::new();
        while items.is_empty() || !self.eat("]") {
            // Java reads `[[:alpha:]]` as five characters, which its author can't have meant.
            if self.rest.starts_with("[:") {
                return None;
            }
            if self.eat("&&") {
                if items.is_empty() || self.rest.starts_with([']', '&']) {
                    return None;
                }
                items += "&&";
            }
            items += &match (self.parse_atom()?, self.rest.as_bytes()) {
                (Atom::Class(class), _) => class,
                (Atom::Literal(first), [b'-', next, ..]) if !b"[]".contains(next) => {
                    self.eat("-");
                    let Atom::Literal(last) = self.parse_atom()? else { return None };
                    self.format_class_range(first, last)
                }
                (Atom::Literal(c), _) => self.format_class_range(c, c),
            };
        }
        Some(format!("[{negation}{items}]"))
    }

    /// Translates an escape sequence, after its backslash.
    fn parse_escape(&mut self) -> Option<Atom> {
        let code = |digits: &str| u32::from_str_radix(digits, 16).ok().and_then(char::from_u32);
        Some(Atom::Literal(match self.take_char()? {
            't' => '\t',
            'n' => '\n',
            'r' => '\r',
            'f' => '\x0c',
            'a' => '\x07',
            'e' => '\x1b',
            'x' => code(if self.eat("{") { self.take_until("}")? } else { self.take(2)? })?,
            'u' => code(self.take(4)?)?,
            c if c.is_ascii_alphanumeric() => {
                let negation = if c.is_ascii_uppercase() { "^" } else { "" };
                return Some(Atom::Class(format!(
                    "[{negation}{}]",
                    self.predefined_class(c.to_ascii_lowercase())?
                )));
            }
            c => c,
        }))
    }

    /// Returns the contents of a predefined character class such as `\d`.
    fn predefined_class(&mut self, letter: char) -> Option<String> {
        let items = match letter {
            'd' | 's' | 'w' if self.flags.unicode_classes => return Some(format!(r"\{letter}")),
            'p' => return self.translate_property(),
            'd' => "0-9",
            's' => r"\x09-\x0d\x20",
            'w' => "0-9A-Za-z_",
            'h' => r"\t\p{Zs}\x{180e}",
            'v' => r"\x0a-\x0d\x{85}\x{2028}\x{2029}",
            _ => return None,
        };
        Some(items.to_owned())
    }

    /// Translates the name after `\p`: a POSIX class, a general category or a script.
    fn translate_property(&mut self) -> Option<String> {
        let name = if self.eat("{") { self.take_until("}")? } else { self.take(1)? };
        if POSIX_CLASSES.contains(&name) {
            let name =
                if self.flags.ignore_case && matches!(name, "Lower" | "Upper") { "Alpha" } else { name };
            return (!self.flags.unicode_classes).then(|| format!("[:{}:]", name.to_lowercase()));
        }
        match name.strip_prefix("Is").unwrap_or(name) {
            "Lu" | "Ll" | "Lt" if self.flags.ignore_case => Some(r"\p{Lu}\p{Ll}\p{Lt}".to_owned()),
            same if same.len() <= 2 || matches!(same, "Alphabetic" | "Letter") => {
                Some(format!(r"\p{{{same}}}"))
            }
            script => name.starts_with("Is").then(|| format!(r"\p{{sc={script}}}")),
        }
    }
}
