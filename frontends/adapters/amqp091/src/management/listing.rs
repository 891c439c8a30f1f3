//! Filters, sorts and pages lists by the query parameters `name`, `use_regex`, `sort`,
//! `sort_reverse`, `page`, `page_size` and `columns`.
//!
//! Unless the list is sorted, a page is selected before its items are described, because describing
//! them may be expensive.

use super::request::Call;
use super::response::{ApiError, Reply, ok};
use serde_json::{Value, json};
use std::cmp::Ordering;
use std::collections::BTreeSet;
use tidelog_messaging::pcre::{self, Regex};

const PAGE_SIZE: usize = 100;
const PAGE_SIZE_MAX: usize = 500;
const COLUMNS_MAX: usize = 100;
const PATTERN_BYTES_MAX: usize = 1024;

#[derive(Default)]
pub struct Listing {
    filter: Option<Regex>,
    sort: Option<String>,
    is_reversed: bool,
    /// The number of the requested page, which starts at 1, and the size of a page.
    page: Option<(usize, usize)>,
    columns: BTreeSet<String>,
    /// The number of items before and after filtering.
    counts: (usize, usize),
}

impl Listing {
    pub fn of(call: &Call) -> Result<Listing, ApiError> {
        let number = |name: &str, max: usize| {
            let parse = |text: &str| text.parse().ok().filter(|n| (1..=max).contains(n));
            let invalid = || ApiError::invalid(format!("'{name}' must be from 1 to {max}"));
            let text = call.parameter(name);
            text.map(|text| parse(text).ok_or_else(invalid)).transpose()
        };
        let size = number("page_size", PAGE_SIZE_MAX)?.unwrap_or(PAGE_SIZE);
        let is_regex = call.flag("use_regex")?;
        let name = call.parameter("name");
        let columns = call.parameter("columns").unwrap_or_default();
        let columns: BTreeSet<String> = columns.split_terminator(',').map(str::to_owned).collect();
        if columns.len() > COLUMNS_MAX {
            let reason = format!("'columns' may name at most {COLUMNS_MAX} fields");
            return Err(ApiError::invalid(reason));
        }
        Ok(Listing {
            filter: name.map(|name| filter(name, is_regex)).transpose()?,
            sort: call.parameter("sort").map(str::to_owned),
            is_reversed: call.flag("sort_reverse")?,
            page: number("page", 1_000_000)?.map(|page| (page, size)),
            columns,
            counts: (0, 0),
        })
    }

    /// Returns the items that the caller must describe for [`Listing::respond`].
    pub fn select<T>(&mut self, mut items: Vec<T>, name: impl Fn(&T) -> &str) -> Vec<T> {
        let total = items.len();
        if let Some(filter) = &self.filter {
            items.retain(|item| pcre::matches(filter, name(item)));
        }
        self.counts = (total, items.len());
        match self.sort {
            Some(_) => items,
            None => self.page_of(items),
        }
    }

    fn page_of<T>(&self, mut items: Vec<T>) -> Vec<T> {
        if self.is_reversed {
            items.reverse();
        }
        match self.page {
            Some((page, size)) => items
                .into_iter()
                .skip((page - 1) * size)
                .take(size)
                .collect(),
            None => items,
        }
    }

    pub fn respond(&self, items: Vec<Value>) -> Reply {
        ok(self.body(items)?)
    }

    fn body(&self, mut items: Vec<Value>) -> Result<Value, ApiError> {
        if let Some(path) = &self.sort {
            items.sort_by(|a, b| compare(field(a, path), field(b, path)));
            items = self.page_of(items);
        }
        let items: Vec<Value> = items.into_iter().map(|item| self.project(item)).collect();
        let Some((page, size)) = self.page else {
            return Ok(items.into());
        };
        let (total, filtered) = self.counts;
        let pages = filtered.div_ceil(size);
        if page > pages.max(1) {
            let reason = format!("page out of range: the list has {pages} pages");
            return Err(ApiError::invalid(reason));
        }
        Ok(json!({
            "total_count": total, "filtered_count": filtered, "item_count": items.len(),
            "page": page, "page_size": size, "page_count": pages, "items": items,
        }))
    }

    /// Keeps the requested columns, such as `name` and `message_stats.publish`.
    pub fn project(&self, mut item: Value) -> Value {
        if !self.columns.is_empty() {
            let columns: Vec<&str> = self.columns.iter().map(String::as_str).collect();
            retain(&mut item, &columns);
        }
        item
    }
}

/// Responds with a list whose items are cheap to describe.
pub fn list<T>(
    call: &Call,
    items: Vec<T>,
    name: impl Fn(&T) -> &str,
    describe: impl Fn(&T) -> Value,
) -> Reply {
    let mut listing = Listing::of(call)?;
    let selected = listing.select(items, name);
    listing.respond(selected.iter().map(describe).collect())
}

/// Responds with a list of items that are already described. The query parameter `name` filters
/// them by their field `name`.
pub fn list_described(call: &Call, items: Vec<Value>) -> Reply {
    let mut listing = Listing::of(call)?;
    let selected = listing.select(items, |item| item["name"].as_str().unwrap_or_default());
    listing.respond(selected)
}

fn filter(name: &str, is_regex: bool) -> Result<Regex, ApiError> {
    if name.len() > PATTERN_BYTES_MAX {
        let reason = format!("'name' may have at most {PATTERN_BYTES_MAX} bytes");
        return Err(ApiError::invalid(reason));
    }
    let built = match is_regex {
        true => pcre::compile(&format!("(?i){name}")),
        false => pcre::compile_translated(&format!("(?i){}", pcre::escape(name))),
    };
    built.map_err(|error| ApiError::invalid(format!("invalid 'name': {error}")))
}

fn field<'a>(item: &'a Value, path: &str) -> Option<&'a Value> {
    path.split('.').try_fold(item, |item, name| item.get(name))
}

fn compare(a: Option<&Value>, b: Option<&Value>) -> Ordering {
    let number = |value: Option<&Value>| value.and_then(Value::as_f64).unwrap_or(f64::MIN);
    let flag = |value: Option<&Value>| value.and_then(Value::as_bool);
    let texts = (a.and_then(Value::as_str), b.and_then(Value::as_str));
    let order = number(a).total_cmp(&number(b));
    order
        .then(texts.0.cmp(&texts.1))
        .then(flag(a).cmp(&flag(b)))
}

fn retain(item: &mut Value, columns: &[&str]) {
    let Value::Object(object) = item else {
        return;
    };
    object.retain(|name, value| {
        if columns.contains(&name.as_str()) {
            return true;
        }
        let inner = columns.iter();
        let inner =
            inner.filter_map(|column| column.strip_prefix(name.as_str())?.strip_prefix('.'));
        let inner: Vec<&str> = inner.collect();
        retain(value, &inner);
        !inner.is_empty()
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body(mut listing: Listing) -> Result<Value, ApiError> {
        let items = [("Ab", 3), ("ac", 1), ("b", 9), ("ca", 2)];
        let selected = listing.select(items.to_vec(), |item| item.0);
        let describe = |(name, n): (&str, i32)| json!({"name": name, "stats": {"n": n, "m": 0}});
        listing.body(selected.into_iter().map(describe).collect())
    }

    #[test]
    fn a_list_is_filtered_then_sorted_then_cut_into_pages() {
        let listing = |page| Listing {
            filter: filter("a", false).ok(),
            sort: Some("stats.n".to_owned()),
            page: Some((page, 2)),
            columns: ["stats.n".to_owned()].into(),
            ..Listing::default()
        };
        let expected = json!({
            "total_count": 4, "filtered_count": 3, "item_count": 1, "page": 2, "page_size": 2,
            "page_count": 2, "items": [{"stats": {"n": 3}}],
        });
        assert_eq!(body(listing(2)), Ok(expected));
        assert_eq!(body(listing(3)).unwrap_err().status, 400);
    }

    #[test]
    fn a_name_is_an_expression_only_on_request() {
        assert!(!pcre::matches(&filter("^a", false).unwrap(), "ab"));
        let pattern = filter(r"^a(?!\.dlq)", true).unwrap();
        assert!(pcre::matches(&pattern, "Ab") && !pcre::matches(&pattern, "a.dlq"));
        filter("(", true).unwrap_err();
        filter("(a{999}){999}", true).unwrap_err();
    }
}
