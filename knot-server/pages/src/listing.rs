//! Search, filters and pages for a table. Their state is in the address; `listing.html` shows them.

use std::{cmp::Reverse, collections::BTreeMap};

use askama::filters::urlencode_strict;
use knot_server_state::table::{Listed, Row, Table};

use super::Search;

/// Number of rows on a page.
const PAGE_SIZE: usize = 50;
/// Maximum number of values in the menu of a filter. The search finds the others.
const MAX_CHOICES: usize = 15;

/// The query of a list: `q` for the search, `page`, and a value for each filter.
pub type ListingQuery = BTreeMap<String, String>;

/// The part of a list that a page shows.
#[derive(Clone, Debug, Default)]
pub struct Listing {
    pub(super) search: String,
    pub(super) filters: Vec<Filter>,
    /// Number of rows that match, on all pages.
    pub(super) matching: usize,
    /// Number of pages before this one.
    skipped: usize,
}

/// The direction in which a page shows the rows of a table.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Ascending,
    Descending,
}

/// A chip above a table.
#[derive(Clone, Debug)]
pub(super) struct Filter {
    pub(super) name: &'static str,
    /// The value that rows must have; empty for any.
    pub(super) chosen: String,
    /// The most frequent values among the matching rows, each with its number of rows.
    pub(super) choices: Vec<(String, usize)>,
}

impl Listing {
    /// Reduces `rows` to the page that a query asks for, or to the last page.
    pub(crate) fn select<T: Listed>(query: &ListingQuery, rows: &mut Vec<T>) -> Self {
        let given = |key: &str| query.get(key).cloned().unwrap_or_default();
        for filter in T::FILTERS {
            let chosen = given(filter);
            rows.retain(|row| chosen.is_empty() || row.values(filter).contains(&&*chosen));
        }
        let search = given("q");
        let words = Search::new(&search);
        rows.retain(|row| row.has(words.words()));
        let filter = |&name| Filter {
            name,
            chosen: given(name),
            choices: most_frequent(counts(rows, name)),
        };
        let (filters, matching) = (T::FILTERS.iter().map(filter).collect(), rows.len());
        let skipped = skipped_pages(query, matching);
        rows.drain(..skipped * PAGE_SIZE);
        rows.truncate(PAGE_SIZE);
        Self { search, filters, matching, skipped }
    }

    /// Like [`Self::select`], for all rows of a table.
    pub(super) fn of_table<'a, R: Row>(
        query: &ListingQuery,
        table: &'a Table<R>,
        direction: Direction,
    ) -> (Self, Vec<&'a R>) {
        let given = |key: &str| query.get(key).filter(|value| !value.is_empty());
        let groups = R::FILTERS.iter().filter_map(|name| Some(table.rows_with(name, given(name)?)));
        let smallest = groups.min_by_key(ExactSizeIterator::len).map(Vec::from_iter);
        if let Some(mut rows) =
            smallest.or_else(|| given("q").map(|text| table.search(Search::new(text).words())))
        {
            if direction == Direction::Descending {
                rows.reverse();
            }
            return (Self::select(query, &mut rows), rows);
        }
        let filter = |&name| Filter {
            name,
            chosen: String::new(),
            choices: most_frequent(table.counts(name)),
        };
        let (filters, matching) = (R::FILTERS.iter().map(filter).collect(), table.rows().len());
        let skipped = skipped_pages(query, matching);
        let before = skipped * PAGE_SIZE;
        let rows = match direction {
            Direction::Ascending => table.rows().skip(before).take(PAGE_SIZE).collect(),
            Direction::Descending => table.rows().rev().skip(before).take(PAGE_SIZE).collect(),
        };
        (Self { search: String::new(), filters, matching, skipped }, rows)
    }

    pub(super) fn is_filtered(&self) -> bool {
        !self.search.is_empty() || self.filters.iter().any(|filter| !filter.chosen.is_empty())
    }

    /// Returns which rows the page shows, such as `51–100 of 230`.
    pub(super) fn range(&self) -> String {
        let before = self.skipped * PAGE_SIZE;
        format!("{}–{} of {}", before + 1, self.matching.min(before + PAGE_SIZE), self.matching)
    }

    pub(super) fn previous(&self) -> Option<String> {
        (self.skipped > 0).then(|| self.link("page", &self.skipped.to_string()))
    }

    pub(super) fn next(&self) -> Option<String> {
        let has_more = (self.skipped + 1) * PAGE_SIZE < self.matching;
        has_more.then(|| self.link("page", &(self.skipped + 2).to_string()))
    }

    /// Returns the address of the list with another value for one key.
    pub(super) fn link(&self, key: &str, value: &str) -> String {
        let filters = self.filters.iter().map(|filter| (filter.name, &*filter.chosen));
        let mut query: BTreeMap<_, _> = filters.collect();
        query.extend([("q", &*self.search), (key, value)]);
        query.retain(|_, value| !value.is_empty());
        let pair = |(key, value)| Some(format!("{key}={}", urlencode_strict(value).ok()?));
        format!("?{}", query.into_iter().filter_map(pair).collect::<Vec<_>>().join("&"))
    }
}

fn skipped_pages(query: &ListingQuery, matching: usize) -> usize {
    let page: usize = query.get("page").and_then(|page| page.parse().ok()).unwrap_or(1);
    page.min(matching.div_ceil(PAGE_SIZE)).saturating_sub(1)
}

/// Like [`Table::counts`], for some rows.
pub(super) fn counts<'a>(rows: &'a [impl Listed], filter: &str) -> Vec<(&'a str, usize)> {
    let mut counts = BTreeMap::<_, usize>::new();
    for value in rows.iter().flat_map(|row| row.values(filter)) {
        *counts.entry(value).or_default() += 1;
    }
    Vec::from_iter(counts)
}

fn most_frequent(mut counts: Vec<(&str, usize)>) -> Vec<(String, usize)> {
    counts.sort_by_key(|(_, count)| Reverse(*count));
    counts.into_iter().take(MAX_CHOICES).map(|(value, count)| (value.to_owned(), count)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn select(search: &str, page: &str) -> (Listing, Vec<String>) {
        let query = [("q", search), ("page", page)].map(|(key, value)| (key.into(), value.into()));
        let mut rows = (1..=120).map(|n| format!("R&D {n}")).collect();
        (Listing::select(&query.into(), &mut rows), rows)
    }

    #[test]
    fn links_to_other_pages_keep_the_search() {
        let (listing, rows) = select("r&d", "2");
        assert_eq!((&*listing.range(), &*rows[0], rows.len()), ("51–100 of 120", "R&D 51", 50));
        assert_eq!(listing.previous().unwrap(), "?page=1&q=r%26d");
        assert_eq!(listing.next().unwrap(), "?page=3&q=r%26d");
    }

    #[test]
    fn a_page_beyond_the_end_shows_the_last_rows() {
        let (listing, _) = select("", &usize::MAX.to_string());
        assert_eq!((&*listing.range(), listing.next()), ("101–120 of 120", None));
        assert_eq!(select("120 d", "0").1, ["R&D 120"]);
        assert!(select("nothing", "7").1.is_empty());
    }
}
