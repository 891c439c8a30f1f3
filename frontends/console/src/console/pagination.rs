//! Splits long lists into pages. The macro `pages` in `parts.html` renders the links.

/// The number of rows on a full page.
pub const ROWS: usize = 50;

/// The page of a list that is shown.
pub struct Pagination {
    /// The number of rows on all pages.
    pub total: usize,
    /// The page number, from 1.
    pub page: usize,
    pub pages: usize,
    /// The URL of the list, ready for one more query parameter.
    pub base: String,
}

impl Pagination {
    /// Selects the existing page that is closest to the `requested` one.
    pub fn new(total: usize, requested: Option<usize>, base: String) -> Pagination {
        let pages = total.div_ceil(ROWS).max(1);
        Pagination {
            total,
            page: requested.unwrap_or(1).clamp(1, pages),
            pages,
            base,
        }
    }

    /// The rows of this page.
    pub fn select<T>(&self, all: impl IntoIterator<Item = T>) -> Vec<T> {
        let skipped = (self.page - 1) * ROWS;
        all.into_iter().skip(skipped).take(ROWS).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_out_of_range_selects_the_closest_one() {
        let select = |total, page| Pagination::new(total, page, String::new()).select(0..total);
        assert_eq!(select(0, Some(3)), [0; 0]);
        assert_eq!(select(ROWS + 1, None), Vec::from_iter(0..ROWS));
        assert_eq!(select(ROWS + 1, Some(0)), Vec::from_iter(0..ROWS));
        assert_eq!(select(ROWS + 1, Some(usize::MAX)), [ROWS]);
        assert_eq!(select(ROWS, Some(2)), Vec::from_iter(0..ROWS));
    }
}
