//! Remembers the addresses that failed last, so that a half-working broker does not get all requests that any broker could serve.

use parking_lot::Mutex;

/// The addresses of failed attempts, with the most recent one last.
#[derive(Default)]
pub(crate) struct Suspects(Mutex<Vec<String>>);

/// The use of an address. It counts as failed unless it is dismissed, also if its caller stops waiting.
pub(crate) struct Attempt<'a>(&'a Suspects, Option<String>);

impl Suspects {
    /// Moves the suspects among these addresses to the end, and forgets all others.
    pub(crate) fn order<'a>(&self, addresses: impl Iterator<Item = &'a String>) -> Vec<&'a String> {
        let (mut addresses, mut suspects) = (Vec::from_iter(addresses), self.0.lock());
        suspects.retain(|suspect| addresses.contains(&suspect));
        addresses.sort_by_key(|address| suspects.iter().position(|suspect| suspect == *address));
        addresses
    }

    pub(crate) fn attempt(&self, address: &str) -> Attempt<'_> {
        Attempt(self, Some(address.to_owned()))
    }
}

impl Attempt<'_> {
    pub(crate) fn dismiss(mut self) {
        self.1 = None;
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if let Some(address) = self.1.take() {
            let mut suspects = self.0.0.lock();
            suspects.retain(|suspect| *suspect != address);
            suspects.push(address);
        }
    }
}
