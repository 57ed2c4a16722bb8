//! SASL/PLAIN (RFC 4616). The password is sent in clear text, so only TLS protects it.

/// The credentials in a client's PLAIN message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Login<'a> {
    /// The user name.
    pub user: &'a str,
    /// The password, in clear text.
    pub password: &'a str,
}

/// The reason why a client's PLAIN message is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidMessage {
    /// The bytes are not valid UTF-8.
    #[error("the PLAIN message is not UTF-8")]
    NotUtf8,
    /// The message does not consist of an authorization id, a user and a password.
    #[error("the PLAIN message does not have three parts")]
    PartCount,
    /// The user name is empty.
    #[error("the PLAIN message has no user")]
    NoUser,
    /// The password is empty.
    #[error("the PLAIN message has no password")]
    NoPassword,
    /// The client asks to act as another user.
    #[error("the authorization id differs from the user name")]
    OtherAuthorizationId,
}

/// Parses a client's message.
pub fn read(message: &[u8]) -> Result<Login<'_>, InvalidMessage> {
    let text = std::str::from_utf8(message).map_err(|_| InvalidMessage::NotUtf8)?;
    let mut parts = text.split('\0');
    match (parts.next(), parts.next(), parts.next(), parts.next()) {
        (Some(authorization_id), Some(user), Some(password), None) => match () {
            () if user.is_empty() => Err(InvalidMessage::NoUser),
            () if password.is_empty() => Err(InvalidMessage::NoPassword),
            () if !authorization_id.is_empty() && authorization_id != user => {
                Err(InvalidMessage::OtherAuthorizationId)
            }
            () => Ok(Login { user, password }),
        },
        _ => Err(InvalidMessage::PartCount),
    }
}

/// Encodes a client's message. This is the inverse of [`read`].
pub fn write(login: Login<'_>) -> Vec<u8> {
    format!("\0{}\0{}", login.user, login.password).into_bytes()
}
