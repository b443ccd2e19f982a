//! Breaks one thing at a time that a server depends on. Either users notice nothing, or within a minute `doctor` on
//! another server names the cause, an alarm arrives, and the runbook has the remedy. After the repair, all is quiet
//! again without a restart.
//!
//! `KNOT_FAULTS=NAME,NAME` selects rows of the [`table`].

mod certificates;
mod judge;
mod pager;
mod site;
mod table;
mod users;
