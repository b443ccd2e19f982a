//! Creates and joins the notices in the record of a space.

pub mod compat;

use knot_core::model::{NoticeLifetime, NoticeTopic, SpaceNotice, SpaceStatus};

use self::compat::upgrade;

/// The text between two messages. Releases up to 0.2 split at it.
const SEPARATOR: &str = "; ";

/// Returns a notice with the lifetime of its topic.
pub fn new(topic: NoticeTopic, subject: &str, message: String) -> SpaceNotice {
    let mut notice = SpaceNotice::default();
    (notice.topic, notice.subject, notice.message) = (topic, subject.to_owned(), message);
    notice.lifetime = match topic {
        NoticeTopic::Automatic | NoticeTopic::Waiting | NoticeTopic::ManagedElsewhere => {
            NoticeLifetime::Transient
        }
        NoticeTopic::SystemReset => NoticeLifetime::UntilRestart,
        _ => NoticeLifetime::UntilStop,
    };
    notice
}

/// Joins urgent news and the lasting notices of a record, which may be from an older release.
pub fn with_warnings(news: Vec<String>, status: &SpaceStatus) -> Option<String> {
    let mut lasting = upgrade(status.clone()).notices;
    lasting.retain(|notice| notice.lifetime != NoticeLifetime::Transient);
    let all = news.iter().chain(lasting.iter().map(|notice| &notice.message));
    Some(join(all.map(String::as_str))).filter(|text| !text.is_empty())
}

/// Joins messages, and leaves out repeated ones.
fn join<'a>(messages: impl Iterator<Item = &'a str>) -> String {
    let mut distinct = Vec::new();
    for message in messages {
        if !distinct.contains(&message) {
            distinct.push(message);
        }
    }
    distinct.join(SEPARATOR)
}
