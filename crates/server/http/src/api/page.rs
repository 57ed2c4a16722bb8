//! Pagination of long lists.

use std::collections::BTreeMap;

use serde::Deserialize;
use utoipa::IntoParams;

use crate::problem::Problem;

const LIMIT_DEFAULT: usize = 100;
pub(super) const LIMIT_MAX: usize = 1000;

/// The paging parameters of a list.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct Page {
    /// Only items after this name. Pass the `next` value of the previous page.
    pub(super) after: Option<String>,
    /// The maximum number of items; 100 by default.
    #[param(minimum = 1, maximum = 1000)]
    pub(super) limit: Option<usize>,
}

impl Page {
    /// Returns this page of `all`, which must be sorted by name, and the name after which the next page starts.
    pub(super) fn of<T>(
        &self,
        all: impl IntoIterator<Item = T>,
        name: impl Fn(&T) -> &str,
    ) -> Result<(Vec<T>, Option<String>), Problem> {
        let limit = validate_limit(self.limit)?;
        let after = self.after.as_deref();
        let mut rest = all.into_iter().filter(|one| after.is_none_or(|after| name(one) > after));
        let items: Vec<_> = rest.by_ref().take(limit).collect();
        let next = rest.next().and_then(|_| items.last()).map(|last| name(last).to_owned());
        Ok((items, next))
    }

    /// Like `Self::of`, but for unsorted items. It first sorts them by the key that `name` returns.
    pub(super) fn sorted<T>(
        &self,
        all: impl Iterator<Item = T>,
        name: impl Fn(&T) -> String,
    ) -> Result<(Vec<T>, Option<String>), Problem> {
        let named: BTreeMap<_, _> = all.map(|one| (name(&one), one)).collect();
        let (page, next) = self.of(named, |(name, _)| name)?;
        Ok((page.into_iter().map(|(_, one)| one).collect(), next))
    }
}

/// Validates a requested page size, or returns the default if there is none.
pub(super) fn validate_limit(requested: Option<usize>) -> Result<usize, Problem> {
    match requested.unwrap_or(LIMIT_DEFAULT) {
        limit @ 1..=LIMIT_MAX => Ok(limit),
        other => Err(Problem::bad_request(format!("limit is {other}; expected 1 to {LIMIT_MAX}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_have_each_item_once() {
        let all = ["a", "b", "c", "d"];
        let page = |after: Option<&str>, limit| {
            let page = Page { after: after.map(str::to_owned), limit: Some(limit) };
            page.of(all, |name| name).map_err(|_| ())
        };
        assert_eq!(page(None, 3), Ok((vec!["a", "b", "c"], Some("c".to_owned()))));
        assert_eq!(page(Some("c"), 3), Ok((vec!["d"], None)));
        assert_eq!(page(None, 4), Ok((all.to_vec(), None)));
        assert_eq!((page(None, 0), page(None, 1001)), (Err(()), Err(())));
    }
}
