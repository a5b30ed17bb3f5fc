//! The JSON shapes that many endpoints share: 64-bit integers, and pages of a sorted and filtered list.

use std::cmp::Ordering;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use utoipa::ToSchema;

use crate::error::{Error, Result};

const DEFAULT_PAGE_SIZE: usize = 50;
const MAX_PAGE_SIZE: usize = 1_000;
/// The size at which a page takes no more items. A page of the default size stays below it even with the longest IDs.
const MAX_PAGE_BYTES: usize = 16 << 20;
/// The length above which [`shortened`] omits the middle of a name.
const MAX_NAME_BYTES: usize = 512;

/// A 64-bit integer in decimal, such as an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ToSchema)]
#[schema(value_type = String, pattern = "^-?[0-9]{1,19}$")]
pub(crate) struct Int64(pub(crate) i64);

impl Serialize for Int64 {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for Int64 {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map(Int64).map_err(|_| D::Error::custom("expected a 64-bit integer in decimal"))
    }
}

/// One page of a list. It has fewer items than requested if they exceed 16 MiB.
#[derive(Serialize, ToSchema)]
pub(crate) struct Page<T> {
    items: Vec<T>,
    /// The number of items that match the filters, on all pages.
    total: usize,
}

/// The direction of a sort. Unknown figures come last in both.
#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Order {
    #[default]
    Asc,
    Desc,
}

impl Order {
    pub(crate) fn compare<T: PartialOrd>(self, a: Option<T>, b: Option<T>) -> Ordering {
        match (a, b) {
            (Some(a), Some(b)) if self == Order::Asc => a.partial_cmp(&b).unwrap_or(Ordering::Equal),
            (Some(a), Some(b)) => b.partial_cmp(&a).unwrap_or(Ordering::Equal),
            (a, b) => b.is_some().cmp(&a.is_some()),
        }
    }
}

/// Defines the query parameters of a list: the given fields, `search`, `offset` and `limit`.
macro_rules! list_params {
    (struct $name:ident { $($fields:tt)* }) => {
        #[derive(serde::Deserialize, utoipa::IntoParams)]
        #[serde(deny_unknown_fields)]
        #[into_params(parameter_in = Query)]
        pub(crate) struct $name {
            /// Keeps the items that contain this text, ignoring the case of ASCII letters.
            search: Option<String>,
            /// The number of items to skip.
            offset: Option<usize>,
            /// The size of the page. The default is 50.
            #[param(minimum = 1, maximum = 1000)]
            limit: Option<usize>,
            $($fields)*
        }

        impl $name {
            fn paging(&self) -> crate::error::Result<crate::json::Paging> {
                crate::json::Paging::new(self.search.as_deref(), self.offset, self.limit)
            }
        }
    };
}
pub(crate) use list_params;

/// The search text and the page that a request selects.
pub(crate) struct Paging {
    search: String,
    offset: usize,
    limit: usize,
}

impl Paging {
    pub(crate) fn new(search: Option<&str>, offset: Option<usize>, limit: Option<usize>) -> Result<Self> {
        let limit = within("limit", limit.unwrap_or(DEFAULT_PAGE_SIZE), MAX_PAGE_SIZE)?;
        Ok(Paging { search: search.unwrap_or_default().to_ascii_lowercase(), offset: offset.unwrap_or(0), limit })
    }

    pub(crate) fn matches(&self, text: &str) -> bool {
        self.search.is_empty() || text.to_ascii_lowercase().contains(&self.search)
    }

    /// Returns the selected page of `rows`, which are in order. Only the rows on the page are rendered.
    pub(crate) fn page<R, T: Serialize>(&self, rows: Vec<R>, render: impl FnMut(R) -> T) -> Page<T> {
        let total = rows.len();
        let mut items = Vec::new();
        let mut bytes = 0;
        for item in rows.into_iter().skip(self.offset).take(self.limit).map(render) {
            bytes += serde_json::to_vec(&item).map_or(0, |json| json.len());
            items.push(item);
            if bytes >= MAX_PAGE_BYTES {
                break;
            }
        }
        Page { items, total }
    }

    /// Like [`Paging::page`], but first sorts `rows` as far as the page needs. `compare` must be a total order.
    pub(crate) fn sorted_page<R, T: Serialize>(
        &self,
        mut rows: Vec<R>,
        compare: impl Fn(&R, &R) -> Ordering,
        render: impl FnMut(R) -> T,
    ) -> Page<T> {
        let end = self.offset.saturating_add(self.limit).min(rows.len());
        if end < rows.len() {
            rows.select_nth_unstable_by(end, &compare);
        }
        rows[..end].sort_unstable_by(compare);
        self.page(rows, render)
    }
}

impl<T> Page<T> {
    pub(crate) fn items_mut(&mut self) -> &mut [T] {
        &mut self.items
    }
}

/// Returns a name that a client has chosen, for display. It keeps both ends, because a member ID ends with its UUID.
pub(crate) fn shortened(name: &[u8]) -> String {
    if name.len() <= MAX_NAME_BYTES {
        return String::from_utf8_lossy(name).into_owned();
    }
    let start = String::from_utf8_lossy(&name[..MAX_NAME_BYTES / 2]);
    let end = String::from_utf8_lossy(&name[name.len() - MAX_NAME_BYTES / 2..]);
    format!("{start}…{end}")
}

/// Checks that the parameter `name` is between 1 and `max`.
pub(crate) fn within(name: &str, value: usize, max: usize) -> Result<usize> {
    let is_valid = (1..=max).contains(&value);
    is_valid.then_some(value).ok_or_else(|| Error::invalid(format!("{name} must be between 1 and {max}, not {value}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_is_limited_by_its_size_after_escaping() {
        let id = "\u{1}".repeat(32_767);
        let paging = Paging::new(None, None, Some(MAX_PAGE_SIZE)).expect("the parameters are valid");
        let page = paging.page(vec![id.as_str(); MAX_PAGE_SIZE], |id| id);
        assert_eq!((page.items.len(), page.total), (86, MAX_PAGE_SIZE));
    }

    #[test]
    fn pages_partition_the_sorted_list_with_unknown_figures_last() {
        let rows: Vec<_> = (0..25).map(|index| (index, (index % 5 != 0).then_some(index * 7 % 25))).collect();
        let page = |offset| {
            let paging = Paging::new(None, Some(offset), Some(10)).expect("the parameters are valid");
            paging.sorted_page(rows.clone(), |a, b| Order::Desc.compare(a.1, b.1).then(a.0.cmp(&b.0)), |row| row.1)
        };
        let all: Vec<_> = [0, 10, 20, usize::MAX].into_iter().flat_map(|offset| page(offset).items).collect();
        let known = (1..25).rev().filter(|value| value % 5 != 0).map(Some);
        assert_eq!(all, known.chain([None; 5]).collect::<Vec<_>>());
        assert_eq!(page(usize::MAX).total, 25);
    }
}
