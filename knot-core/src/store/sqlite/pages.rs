//! Reads rows from the pages of a database without SQLite, which gives up at a damaged page and
//! loses everything below it. <https://sqlite.org/fileformat2.html> has the format.
//!
//! Any byte may be wrong. So nothing here trusts a length, and the caller checks each row.

use std::{
    collections::HashMap,
    fs::File,
    io::{self, Read as _, Seek as _, SeekFrom},
    path::Path,
};

use bytes::{Buf as _, Bytes};

use super::wal::{self, Frame, PAGE_SIZE};
use crate::store::Error;

/// Maximum size of a row, in bytes. It ends chains of pages that run in a circle.
const MAX_ROW_LEN: usize = 256 << 20;
/// Maximum number of columns; more than any table has.
const MAX_COLUMNS: usize = 32;

/// A database file and its log. Either may be missing.
pub(super) struct Pages {
    file: Option<File>,
    count: u32,
    pub(super) frames: Vec<Frame>,
    /// The last frame of each page in the log.
    newest: HashMap<u32, usize>,
}

/// One version of a page.
#[derive(Clone, Copy, Debug)]
pub(super) enum Version {
    /// The page with this number in the database file.
    File(u32),
    /// The frame at this position in the log.
    Log(usize),
}

/// A page of a table or an index.
pub(super) struct Node {
    page: Bytes,
    is_leaf: bool,
    /// Whether its rows are ordered by an integer key. Only the leaves of such trees have rows.
    has_keys: bool,
    pub(super) cells: usize,
}

/// A row, with its integer key if its table has one.
pub(super) struct Row {
    pub(super) key: Option<i64>,
    pub(super) values: Vec<Value>,
}

/// The value of a column.
#[derive(Debug)]
pub(super) enum Value {
    Null,
    Int(i64),
    Text(Bytes),
    Blob(Bytes),
}

impl Pages {
    pub(super) fn open(path: &Path) -> Result<Self, Error> {
        let failed = |error: io::Error| Error::Failed { what: "salvaging", source: error.into() };
        let file = path.exists().then(|| File::open(path)).transpose().map_err(failed)?;
        let metadata = file.as_ref().map(File::metadata).transpose().map_err(failed)?;
        let count = metadata.map_or(0, |metadata| metadata.len() / PAGE_SIZE as u64);
        let frames = wal::frames(&wal::path_of(path))?;
        let newest = frames.iter().enumerate().map(|(at, frame)| (frame.number, at)).collect();
        Ok(Self { file, count: count.try_into().unwrap_or(u32::MAX), frames, newest })
    }

    /// Returns every version of every page, older ones first.
    pub(super) fn versions(&self) -> impl Iterator<Item = Version> {
        (1..=self.count).map(Version::File).chain((0..self.frames.len()).map(Version::Log))
    }

    pub(super) fn newest(&self, number: u32) -> Version {
        self.newest.get(&number).map_or(Version::File(number), |at| Version::Log(*at))
    }

    fn read(&self, version: Version) -> Option<Bytes> {
        match version {
            Version::Log(at) => Some(self.frames.get(at)?.page.clone()),
            Version::File(number) => {
                let mut page = vec![0; PAGE_SIZE];
                let offset = u64::from(number.checked_sub(1)?) * PAGE_SIZE as u64;
                let mut file = self.file.as_ref()?;
                file.seek(SeekFrom::Start(offset)).ok()?;
                file.read_exact(&mut page).ok()?;
                Some(page.into())
            }
        }
    }

    /// Returns a page if it looks like part of a table or an index.
    pub(super) fn node(&self, version: Version) -> Option<Node> {
        let page = self.read(version)?;
        let (has_keys, is_leaf) = match page.first()? {
            2 => (false, false),
            5 => (true, false),
            10 => (false, true),
            13 => (true, true),
            _ => return None,
        };
        let cells = usize::from(page.get(3..)?.try_get_u16().ok()?);
        (cells < PAGE_SIZE / 4).then_some(Node { page, is_leaf, has_keys, cells })
    }

    /// Returns the row in a cell, including the part that overflows to other pages.
    pub(super) fn row(&self, node: &Node, cell: usize) -> Option<Row> {
        let mut cell = node.cell(cell)?.get(if node.is_leaf { 0 } else { 4 }..)?;
        let length = usize::try_from(varint(&mut cell)?).ok().filter(|n| *n <= MAX_ROW_LEN)?;
        let key = if node.has_keys { Some(varint(&mut cell)?) } else { None };
        let (local, mut rest) = cell.split_at_checked(node.local_len(length))?;
        let (mut payload, mut next) = (local.to_vec(), rest.try_get_u32().unwrap_or(0));
        while payload.len() < length {
            let mut page = self.read(self.newest(next))?;
            next = page.try_get_u32().ok()?;
            payload.extend_from_slice(&page);
        }
        payload.truncate(length);
        Some(Row { key, values: values(&payload.into())? })
    }
}

impl Node {
    pub(super) fn has_rows(&self) -> bool {
        self.is_leaf || !self.has_keys
    }

    /// Returns the numbers of the pages below this one.
    pub(super) fn children(&self) -> Option<Vec<u32>> {
        if self.is_leaf {
            return Some(Vec::new());
        }
        let pointers = (0..self.cells).map(|cell| self.cell(cell)).chain([self.page.get(8..)]);
        pointers.map(|pointer| pointer?.try_get_u32().ok()).collect()
    }

    fn cell(&self, cell: usize) -> Option<&[u8]> {
        let header = if self.is_leaf { 8 } else { 12 };
        let offset = self.page.get(header + 2 * cell..)?.try_get_u16().ok()?;
        self.page.get(offset.into()..)
    }

    /// Returns how many bytes of a row are in this page.
    fn local_len(&self, length: usize) -> usize {
        let min = (PAGE_SIZE - 12) * 32 / 255 - 23;
        let max = if self.has_keys { PAGE_SIZE - 35 } else { (PAGE_SIZE - 12) * 64 / 255 - 23 };
        if length <= max {
            return length;
        }
        Some(min + (length - min) % (PAGE_SIZE - 4)).filter(|local| *local <= max).unwrap_or(min)
    }
}

/// Splits a row, which begins with the types of its columns.
fn values(payload: &Bytes) -> Option<Vec<Value>> {
    let header_len = usize::try_from(varint(&mut payload.as_ref())?).ok()?;
    let (mut types, mut body) = payload.split_at_checked(header_len)?;
    varint(&mut types)?;
    let mut values = Vec::new();
    while !types.is_empty() && values.len() < MAX_COLUMNS {
        values.push(match usize::try_from(varint(&mut types)?).ok()? {
            0 => Value::Null,
            width @ 1..=4 => Value::Int(body.try_get_int(width).ok()?),
            5 => Value::Int(body.try_get_int(6).ok()?),
            6 => Value::Int(body.try_get_i64().ok()?),
            8 => Value::Int(0),
            9 => Value::Int(1),
            code => {
                let bytes = payload.slice_ref(body.split_off(..code.checked_sub(12)? / 2)?);
                if code % 2 == 0 { Value::Blob(bytes) } else { Value::Text(bytes) }
            }
        });
    }
    Some(values)
}

/// Reads a number of up to 56 bits. No key or length here needs more.
fn varint(bytes: &mut &[u8]) -> Option<i64> {
    let mut value = 0;
    for _ in 0..8 {
        let byte = bytes.try_get_u8().ok()?;
        value = value << 7 | i64::from(byte & 0x7f);
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}
