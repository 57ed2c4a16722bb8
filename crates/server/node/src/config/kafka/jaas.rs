//! Parses JAAS: the value of `sasl.jaas.config`, and the file named by `java.security.auth.login.config`.
//!
//! The tokens are those of `java.io.StreamTokenizer`, which reads both in Java. Unlike in Java, a word may start with a digit, and a file
//! may have single quotes. Invariant: no error quotes a token, because after a misplaced quote any token may be a password.

mod kerberos;

use std::{collections::BTreeMap, iter::Peekable, str::Chars};

use crate::config::users::Users;

const PLAIN_LOGIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const SCRAM_LOGIN_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";
const OAUTHBEARER_LOGIN_MODULE: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule";
const KERBEROS_LOGIN_MODULE: &str = "com.sun.security.auth.module.Krb5LoginModule";
const MSK_IAM_LOGIN_MODULE: &str = "software.amazon.msk.auth.iam.IAMLoginModule";
const CONTROL_FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];
/// Prefixes of the OAUTHBEARER options that configure the broker's own login, and not the validation of clients' tokens.
const BROKER_LOGIN_OPTION_PREFIXES: [&str; 5] =
    ["unsecuredLogin", "clientId", "clientSecret", "scope", "extension_"];

/// An error in JAAS text: its line, and what was expected there.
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

/// Parses a value of `sasl.jaas.config`, which has exactly one entry.
pub(super) fn entry(text: &str) -> Result<Entry, BadJaas> {
    let mut tokens = Tokens::new(text)?;
    let entry = tokens.entry()?;
    tokens.is_done().then_some(entry).ok_or_else(|| tokens.error("one login module, and nothing after its ;"))
}

/// Parses a JAAS file into its sections, by name.
pub(crate) fn sections(text: &str) -> Result<BTreeMap<String, Vec<Entry>>, BadJaas> {
    let (mut tokens, mut sections) = (Tokens::new(text)?, BTreeMap::new());
    while !tokens.is_done() {
        let twice = tokens.error("each section once");
        let (name, mut entries) = (tokens.expect_text("the name of a section")?, Vec::new());
        tokens.expect_symbol('{', "{ after the name of a section")?;
        while !tokens.consume_symbol('}') {
            entries.push(tokens.entry()?);
        }
        tokens.expect_symbol(';', "; after }")?;
        if sections.insert(name, entries).is_some() {
            return Err(twice);
        }
    }
    Ok(sections)
}

/// Returns the PLAIN users that these entries define. `expands` is true if Java or Kafka would substitute `${…}` in them.
///
/// # Errors
/// If an entry needs something that Klamm does not support.
pub(crate) fn plain_users(entries: &[Entry], expands: bool) -> Result<Users, BadJaas> {
    let mut users = BTreeMap::new();
    for Entry { line, module, options } in entries {
        let bad = |expected| Err(BadJaas { line: *line, expected });
        let is_own_login =
            |name: &String| BROKER_LOGIN_OPTION_PREFIXES.iter().any(|own| name.starts_with(own));
        match module.as_str() {
            PLAIN_LOGIN_MODULE => {}
            SCRAM_LOGIN_MODULE | KERBEROS_LOGIN_MODULE => continue,
            OAUTHBEARER_LOGIN_MODULE if options.keys().all(is_own_login) => continue,
            OAUTHBEARER_LOGIN_MODULE => {
                return bad("the keys sasl.oauthbearer.* in place of options that validate tokens");
            }
            _ => return bad("PlainLoginModule, ScramLoginModule, OAuthBearerLoginModule or Krb5LoginModule"),
        }
        for (option, password) in options {
            let Some(user) = option.strip_prefix("user_") else { continue };
            if expands && password.contains("${") {
                return bad("the password itself, because ${…} is not expanded");
            }
            // Kafka uses the first entry that has the user.
            users.entry(user.to_owned()).or_insert_with(|| password.clone());
        }
    }
    // The PLAIN mechanism can't transmit an empty name or password, or a NUL.
    let is_usable = |text: &str| !text.is_empty() && !text.contains('\0');
    Ok(users.into_iter().filter(|(user, password)| is_usable(user) && is_usable(password)).collect())
}

/// Returns the user name and password in a client's entry.
pub(super) fn login(Entry { line, module, options }: &Entry) -> Result<(String, String), BadJaas> {
    let expected = match (options.get("username"), options.get("password")) {
        _ if ![PLAIN_LOGIN_MODULE, SCRAM_LOGIN_MODULE].contains(&module.as_str()) => {
            "Kafka's PlainLoginModule or ScramLoginModule"
        }
        (Some(user), Some(password)) if options.len() == 2 => return Ok((user.clone(), password.clone())),
        _ => "the options username and password, and no others",
    };
    Err(BadJaas { line: *line, expected })
}

/// Returns the options of a client's entry for the client credentials grant.
pub(super) fn oauth_options(
    Entry { line, module, options }: Entry,
) -> Result<BTreeMap<String, String>, BadJaas> {
    let is_known = |name: &String| {
        ["clientId", "clientSecret", "scope"].contains(&name.as_str()) || name.starts_with("extension_")
    };
    if module == OAUTHBEARER_LOGIN_MODULE && options.keys().all(is_known) {
        return Ok(options);
    }
    let expected =
        "Kafka's OAuthBearerLoginModule, with no options but clientId, clientSecret, scope and extension_…";
    Err(BadJaas { line, expected })
}

/// Checks a client's entry for Amazon MSK with IAM. Its options would select a profile or a role, which only the brokers' operator may do.
pub(super) fn check_aws_iam(Entry { line, module, options }: &Entry) -> Result<(), BadJaas> {
    if [MSK_IAM_LOGIN_MODULE, OAUTHBEARER_LOGIN_MODULE].contains(&module.as_str()) && options.is_empty() {
        return Ok(());
    }
    let expected = "IAMLoginModule or OAuthBearerLoginModule without options; AWS_PROFILE at the brokers selects a profile or a role";
    Err(BadJaas { line: *line, expected })
}

enum Token {
    /// A bare word or a quoted string.
    Text(String),
    Symbol(char),
}

/// The remaining tokens with their line numbers, in reverse order so that the next one can be popped.
struct Tokens {
    remaining: Vec<(Token, usize)>,
    last_line: usize,
}

impl Tokens {
    fn new(text: &str) -> Result<Self, BadJaas> {
        let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n");
        let is_word = |c: &char| c.is_ascii_alphanumeric() || "_-.$*".contains(*c) || *c >= '\u{a0}';
        let (mut chars, mut remaining, mut line) = (text.chars().peekable(), Vec::new(), 1);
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
                // A single slash starts a comment, too.
                '/' => while chars.next_if(|c| *c != '\n').is_some() {},
                '"' | '\'' => {
                    let unclosed = BadJaas { line, expected: "a closing quote on the same line" };
                    remaining.push((Token::Text(read_quoted(first, &mut chars).ok_or(unclosed)?), line));
                }
                _ if is_word(&first) => {
                    let rest = std::iter::from_fn(|| chars.next_if(is_word));
                    remaining.push((Token::Text([first].into_iter().chain(rest).collect()), line));
                }
                _ => remaining.push((Token::Symbol(first), line)),
            }
        }
        let last_line = remaining.last().map_or(1, |(_, line)| *line);
        remaining.reverse();
        Ok(Self { remaining, last_line })
    }

    fn is_done(&self) -> bool {
        self.remaining.is_empty()
    }

    fn line(&self) -> usize {
        self.remaining.last().map_or(self.last_line, |(_, line)| *line)
    }

    fn error(&self, expected: &'static str) -> BadJaas {
        BadJaas { line: self.line(), expected }
    }

    fn consume_symbol(&mut self, symbol: char) -> bool {
        self.remaining.pop_if(|(token, _)| matches!(token, Token::Symbol(next) if *next == symbol)).is_some()
    }

    fn expect_symbol(&mut self, symbol: char, expected: &'static str) -> Result<(), BadJaas> {
        self.consume_symbol(symbol).then_some(()).ok_or_else(|| self.error(expected))
    }

    fn expect_text(&mut self, expected: &'static str) -> Result<String, BadJaas> {
        let bad = self.error(expected);
        match self.remaining.pop() {
            Some((Token::Text(text), _)) => Ok(text),
            _ => Err(bad),
        }
    }

    /// Parses `MODULE FLAG OPTION=VALUE … ;`.
    fn entry(&mut self) -> Result<Entry, BadJaas> {
        const EXPECTED_CONTROL_FLAG: &str =
            "a login module and its flag, such as required; a ; stands only after the last option";
        let (line, module) = (self.line(), self.expect_text("the class of a login module")?);
        if !CONTROL_FLAGS.contains(&self.expect_text(EXPECTED_CONTROL_FLAG)?.to_ascii_lowercase().as_str()) {
            return Err(BadJaas { line, expected: EXPECTED_CONTROL_FLAG });
        }
        let mut options = BTreeMap::new();
        while !self.consume_symbol(';') {
            let name = self.expect_text("an option, or ; after the last one")?;
            self.expect_symbol(
                '=',
                "= after the name of an option; other signs need quotes around a name or value",
            )?;
            options.insert(name, self.expect_text("the value of an option, in quotes")?);
        }
        Ok(Entry { line, module, options })
    }
}

/// Reads a quoted string up to its closing quote, and resolves escapes. Returns `None` if the line ends first.
fn read_quoted(quote: char, chars: &mut Peekable<Chars<'_>>) -> Option<String> {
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
