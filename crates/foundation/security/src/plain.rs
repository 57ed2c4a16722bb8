//! PLAIN (RFC 4616): the password as it is. Only a connection with TLS hides it.

/// What a client says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Login<'a> {
    /// The user.
    pub user: &'a str,
    /// The password.
    pub password: &'a str,
}

/// Reads a client's message; the error says what is wrong.
pub fn read(message: &[u8]) -> Result<Login<'_>, &'static str> {
    let text = std::str::from_utf8(message).map_err(|_| "the PLAIN message is not UTF-8")?;
    let mut parts = text.split('\0');
    match (parts.next(), parts.next(), parts.next(), parts.next()) {
        (Some(in_name_of), Some(user), Some(password), None) => match () {
            () if user.is_empty() => Err("the PLAIN message has no user"),
            () if password.is_empty() => Err("the PLAIN message has no password"),
            () if !in_name_of.is_empty() && in_name_of != user => {
                Err("the authorization id differs from the user name")
            }
            () => Ok(Login { user, password }),
        },
        _ => Err("the PLAIN message does not have three parts"),
    }
}

/// Writes what [`read`] reads.
pub fn write(login: Login<'_>) -> Vec<u8> {
    format!("\0{}\0{}", login.user, login.password).into_bytes()
}
