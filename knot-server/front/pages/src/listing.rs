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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
        let words = Search::new(given(query, "q"));
        rows.retain(|row| passes(query, row) && row.has(words.words()));
        let listing = Self::of(query, &Vec::from_iter(rows.iter().map(|row| (row, 1))));
        rows.drain(..listing.skipped * PAGE_SIZE);
        rows.truncate(PAGE_SIZE);
        listing
    }

    /// Like [`Self::select`], for all rows of a table.
    pub(super) fn of_table<'a, R: Row>(
        query: &ListingQuery,
        table: &'a Table<R>,
        direction: Direction,
    ) -> (Self, Vec<&'a R>) {
        let chosen = R::FILTERS.iter().filter(|name| !given(query, name).is_empty());
        let groups = chosen.map(|name| table.rows_with(name, given(query, name)));
        let smallest = groups.min_by_key(ExactSizeIterator::len);
        if let search @ [_, ..] = Search::new(given(query, "q")).words() {
            let mut rows = smallest.map_or_else(|| table.search(search), Vec::from_iter);
            if direction == Direction::Descending {
                rows.reverse();
            }
            return (Self::select(query, &mut rows), rows);
        }
        let (listing, mut rows): (_, Box<dyn DoubleEndedIterator<Item = &R>>) = match smallest {
            Some(rows) => {
                let matching = Vec::from_iter(table.alike().filter(|(row, _)| passes(query, row)));
                (Self::of(query, &matching), Box::new(rows.filter(|row| passes(query, row))))
            }
            None => {
                let listing = Self::new::<R>(query, table.rows().len(), |name| table.counts(name));
                (listing, Box::new(table.rows()))
            }
        };
        if direction == Direction::Descending {
            rows = Box::new(rows.rev());
        }
        let rows = rows.skip(listing.skipped * PAGE_SIZE).take(PAGE_SIZE).collect();
        (listing, rows)
    }

    /// Returns the listing of the matching rows. Each stands for a number of rows.
    fn of<T: Listed>(query: &ListingQuery, matching: &[(&T, usize)]) -> Self {
        Self::new::<T>(query, total(matching), |name| counts(matching, name))
    }

    fn new<'a, T: Listed>(
        query: &ListingQuery,
        matching: usize,
        counts: impl Fn(&str) -> Vec<(&'a str, usize)>,
    ) -> Self {
        let filter = |&name| Filter {
            name,
            chosen: given(query, name).to_owned(),
            choices: most_frequent(counts(name)),
        };
        let page: usize = given(query, "page").parse().unwrap_or(1);
        Self {
            search: given(query, "q").to_owned(),
            filters: T::FILTERS.iter().map(filter).collect(),
            matching,
            skipped: page.min(matching.div_ceil(PAGE_SIZE)).saturating_sub(1),
        }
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

fn given<'a>(query: &'a ListingQuery, key: &str) -> &'a str {
    query.get(key).map_or("", String::as_str)
}

/// Returns whether a row has the value that a query asks for, for each filter.
fn passes<T: Listed>(query: &ListingQuery, row: &T) -> bool {
    T::FILTERS.iter().all(|filter| match given(query, filter) {
        "" => true,
        chosen => row.values(filter).contains(&chosen),
    })
}

/// Adds up the numbers of rows that some rows stand for.
pub(super) fn total<T>(rows: &[(T, usize)]) -> usize {
    rows.iter().map(|(_, count)| count).sum()
}

/// Like [`Table::counts`], for some rows. Each stands for a number of rows.
pub(super) fn counts<'a>(rows: &[(&'a impl Listed, usize)], filter: &str) -> Vec<(&'a str, usize)> {
    let mut counts = BTreeMap::<_, usize>::new();
    for &(row, count) in rows {
        for value in row.values(filter) {
            *counts.entry(value).or_default() += count;
        }
    }
    Vec::from_iter(counts)
}

fn most_frequent(mut counts: Vec<(&str, usize)>) -> Vec<(String, usize)> {
    counts.sort_by_key(|(_, count)| Reverse(*count));
    counts.into_iter().take(MAX_CHOICES).map(|(value, count)| (value.to_owned(), count)).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use knot_core::{id::Id, model::User};
    use proptest::prelude::*;
    use uuid::Uuid;

    use super::*;

    /// A name, a colour, and any number of tags.
    #[derive(Clone, Debug, PartialEq)]
    struct Sample(String, String, Vec<String>);

    impl Listed for Sample {
        const FILTERS: &[&str] = &["colour", "tag"];

        fn texts(&self) -> Vec<&str> {
            vec![&self.0]
        }

        fn values(&self, filter: &str) -> Vec<&str> {
            if filter == "tag" {
                self.2.iter().map(String::as_str).collect()
            } else {
                vec![&self.1]
            }
        }
    }

    impl Row for Sample {
        fn order(&self) -> Vec<&str> {
            vec![&self.0]
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn a_table_gives_the_same_page_and_counts_as_all_its_rows(
            edits in prop::collection::vec(
                (0..200_u128, prop::option::weighted(0.9, ("[ab]", prop::collection::btree_set("[xyz]", 0..3)))),
                0..400,
            ),
            values in ("[abc]?", "[xy]?", "1?", "[123]"),
            direction in prop::sample::select(&[Direction::Ascending, Direction::Descending][..]),
        ) {
            let mut table = Table::default();
            for (n, row) in edits {
                let row = row.map(|(colour, tags)| Sample(n.to_string(), colour, Vec::from_iter(tags)));
                table.put(Id::<User>::from_uuid(Uuid::from_u128(n)).into(), row.map(Arc::new));
            }
            let keys = ["colour", "tag", "q", "page"].map(str::to_owned);
            let query = keys.into_iter().zip(<[String; 4]>::from(values)).collect();
            let mut rows = Vec::from_iter(table.rows());
            if direction == Direction::Descending {
                rows.reverse();
            }
            let expected = (Listing::select(&query, &mut rows), rows);
            let found = Listing::of_table(&query, &table, direction);
            prop_assert_eq!(format!("{found:?}"), format!("{expected:?}"));
        }
    }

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
