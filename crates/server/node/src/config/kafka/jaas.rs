//! JAAS: the value of `sasl.jaas.config`, and the file of `java.security.auth.login.config`.
//!
//! Tokens are those of `java.io.StreamTokenizer`, which reads both in Java. Beyond Java, a word may begin with a digit, and a file may
//! have single quotes. Invariant: no error quotes a token, because after a misplaced quote any token may be a password.

use std::{collections::BTreeMap, iter::Peekable, str::Chars};

use crate::config::users::Users;

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";
const OAUTHBEARER: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule";
const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];
/// What the options of OAUTHBEARER begin with that are about the broker's own login.
const OWN_LOGIN: [&str; 5] = ["unsecuredLogin", "clientId", "clientSecret", "scope", "extension_"];

/// What is wrong with a JAAS text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{expected} (line {line} of the JAAS text)")]
pub(crate) struct BadJaas {
    line: usize,
    expected: &'static str,
}

/// A login module with its options.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    line: usize,
    module: String,
    options: BTreeMap<String, String>,
}

/// The entry in a value of `sasl.jaas.config`.
pub(super) fn entry(text: &str) -> Result<Entry, BadJaas> {
    let mut tokens = Tokens::new(text)?;
    let entry = tokens.entry()?;
    tokens.is_done().then_some(entry).ok_or_else(|| tokens.bad("one login module, and nothing after its ;"))
}

/// The sections of a file, by name.
pub(crate) fn sections(text: &str) -> Result<BTreeMap<String, Vec<Entry>>, BadJaas> {
    let (mut tokens, mut sections) = (Tokens::new(text)?, BTreeMap::new());
    while !tokens.is_done() {
        let twice = tokens.bad("each section once");
        let (name, mut entries) = (tokens.text("the name of a section")?, Vec::new());
        tokens.sign('{', "{ after the name of a section")?;
        while !tokens.takes('}') {
            entries.push(tokens.entry()?);
        }
        tokens.sign(';', "; after }")?;
        if sections.insert(name, entries).is_some() {
            return Err(twice);
        }
    }
    Ok(sections)
}

/// The users of PLAIN that a broker with these entries has. `expands` says that Java or Kafka would replace `${…}` in them.
///
/// # Errors
/// If an entry asks for something that Klamm can't do.
pub(crate) fn plain_users(entries: &[Entry], expands: bool) -> Result<Users, BadJaas> {
    let mut users = BTreeMap::new();
    for Entry { line, module, options } in entries {
        let bad = |expected| Err(BadJaas { line: *line, expected });
        let is_own_login = |name: &String| OWN_LOGIN.iter().any(|own| name.starts_with(own));
        match module.as_str() {
            PLAIN => {}
            SCRAM => continue,
            OAUTHBEARER if options.keys().all(is_own_login) => continue,
            OAUTHBEARER => {
                return bad("the keys sasl.oauthbearer.* in place of options that validate tokens");
            }
            _ => return bad("Kafka's PlainLoginModule, ScramLoginModule or OAuthBearerLoginModule"),
        }
        for (option, password) in options {
            let Some(user) = option.strip_prefix("user_") else { continue };
            if expands && password.contains("${") {
                return bad("the password itself, because ${…} is not expanded");
            }
            // Kafka asks the first entry that has the user.
            users.entry(user.to_owned()).or_insert_with(|| password.clone());
        }
    }
    // PLAIN can carry neither an empty name or password, nor NUL.
    let is_usable = |text: &str| !text.is_empty() && !text.contains('\0');
    Ok(users.into_iter().filter(|(user, password)| is_usable(user) && is_usable(password)).collect())
}

/// The user and the password with which a client logs in.
pub(super) fn login(Entry { line, module, options }: &Entry) -> Result<(String, String), BadJaas> {
    let expected = match (options.get("username"), options.get("password")) {
        _ if ![PLAIN, SCRAM].contains(&module.as_str()) => "Kafka's PlainLoginModule or ScramLoginModule",
        (Some(user), Some(password)) if options.len() == 2 => return Ok((user.clone(), password.clone())),
        _ => "the options username and password, and no others",
    };
    Err(BadJaas { line: *line, expected })
}

enum Token {
    /// A word, or what is between quotes.
    Text(String),
    Sign(char),
}

/// The tokens that are left with their lines, the next one last.
struct Tokens {
    left: Vec<(Token, usize)>,
    last_line: usize,
}

impl Tokens {
    fn new(text: &str) -> Result<Self, BadJaas> {
        let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n");
        let is_word = |c: &char| c.is_ascii_alphanumeric() || "_-.$*".contains(*c) || *c >= '\u{a0}';
        let (mut chars, mut left, mut line) = (text.chars().peekable(), Vec::new(), 1);
        while let Some(first) = chars.next() {
            match first {
                '\n' => line += 1,
                ..=' ' => {}
                '/' if chars.next_if_eq(&'*').is_some() => {
                    while let Some(c) = chars.next().filter(|c| *c != '*' || chars.peek() != Some(&'/')) {
                        line += usize::from(c == '\n');
                    }
                    chars.next();
                }
                // One slash begins a comment, too.
                '/' => while chars.next_if(|c| *c != '\n').is_some() {},
                '"' | '\'' => {
                    let unclosed = BadJaas { line, expected: "a closing quote on the same line" };
                    left.push((Token::Text(quoted(first, &mut chars).ok_or(unclosed)?), line));
                }
                _ if is_word(&first) => {
                    let rest = std::iter::from_fn(|| chars.next_if(is_word));
                    left.push((Token::Text([first].into_iter().chain(rest).collect()), line));
                }
                _ => left.push((Token::Sign(first), line)),
            }
        }
        let last_line = left.last().map_or(1, |(_, line)| *line);
        left.reverse();
        Ok(Self { left, last_line })
    }

    fn is_done(&self) -> bool {
        self.left.is_empty()
    }

    fn line(&self) -> usize {
        self.left.last().map_or(self.last_line, |(_, line)| *line)
    }

    fn bad(&self, expected: &'static str) -> BadJaas {
        BadJaas { line: self.line(), expected }
    }

    fn takes(&mut self, sign: char) -> bool {
        self.left.pop_if(|(token, _)| matches!(token, Token::Sign(next) if *next == sign)).is_some()
    }

    fn sign(&mut self, sign: char, expected: &'static str) -> Result<(), BadJaas> {
        self.takes(sign).then_some(()).ok_or_else(|| self.bad(expected))
    }

    fn text(&mut self, expected: &'static str) -> Result<String, BadJaas> {
        let bad = self.bad(expected);
        match self.left.pop() {
            Some((Token::Text(text), _)) => Ok(text),
            _ => Err(bad),
        }
    }

    /// `MODULE FLAG OPTION=VALUE … ;`
    fn entry(&mut self) -> Result<Entry, BadJaas> {
        const FLAG: &str =
            "a login module and its flag, such as required; a ; stands only after the last option";
        let (line, module) = (self.line(), self.text("the class of a login module")?);
        if !FLAGS.contains(&self.text(FLAG)?.to_ascii_lowercase().as_str()) {
            return Err(BadJaas { line, expected: FLAG });
        }
        let mut options = BTreeMap::new();
        while !self.takes(';') {
            let name = self.text("an option, or ; after the last one")?;
            self.sign('=', "= after the name of an option; other signs need quotes around a name or value")?;
            options.insert(name, self.text("the value of an option, in quotes")?);
        }
        Ok(Entry { line, module, options })
    }
}

/// What stands before the closing quote; None if the line ends first.
fn quoted(quote: char, chars: &mut Peekable<Chars<'_>>) -> Option<String> {
    let mut text = String::new();
    loop {
        text.push(match chars.next().filter(|c| *c != '\n')? {
            end if end == quote => return Some(text),
            '\\' => match chars.next()? {
                'a' => '\x07',
                'b' => '\x08',
                'f' => '\x0c',
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                'v' => '\x0b',
                first @ '0'..='7' => {
                    let more = if first <= '3' { 2 } else { 1 };
                    let rest = std::iter::from_fn(|| chars.next_if(|c| c.is_digit(8))).take(more);
                    char::from(rest.fold(first as u8 - b'0', |code, digit| code * 8 + (digit as u8 - b'0')))
                }
                other => other,
            },
            other => other,
        });
    }
}

#[cfg(test)]
mod tests;
