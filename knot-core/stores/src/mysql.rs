//! A session with MySQL or MariaDB.

mod connection;
mod sql;

use connection::{Connection, Error};
use mysql_async::prelude::FromValue;

use crate::{
    failure::Failure,
    rows::{self, Key, Row, Table},
    session::{Commit, Owner, Session, Stamp, TIMEOUT, write_timeout},
    url::{Host, StoreUrl},
};

/// A connection to a server that is not read-only.
pub(crate) struct MySql {
    connection: Connection,
    identity: String,
    max_packet: usize,
}

impl MySql {
    pub(crate) fn connect(url: &StoreUrl, host: &Host, database: &str) -> Result<Self, Failure> {
        let mut connection = Connection::open(url, host, database)?;
        let is_galera = connection.query(sql::IS_GALERA)?.first().is_some_and(|variable| {
            column::<String>(variable, "Value").is_ok_and(|value| value == "ON")
        });
        connection.execute(&sql::settings(is_galera), TIMEOUT)?;
        let server = connection.query(sql::SERVER)?.pop().ok_or_else(|| missing("identity"))?;
        if !matches!(column::<String>(&server, "is_read_only")?.as_str(), "0" | "OFF") {
            return Err(Failure::Transient(format!("{host} is read-only")));
        }
        let (identity, max_packet) = (column(&server, "identity")?, column(&server, "max_packet")?);
        Ok(Self { connection, identity, max_packet })
    }

    fn select(&mut self, table: Table, condition: &str) -> Result<Vec<Row>, Failure> {
        let convert = |row| {
            let bytes = |name| column::<Vec<u8>>(&row, name);
            let key = Key::found(table, &bytes("doc")?, &bytes("part")?);
            Ok(Row { key, value: bytes("bytes")?.into() })
        };
        self.connection.query(&sql::select(table, condition))?.into_iter().map(convert).collect()
    }
}

impl Session for MySql {
    fn identity(&self) -> &str {
        &self.identity
    }

    fn owner(&mut self) -> Result<Option<Owner>, Failure> {
        let row = match self.connection.query(sql::OWNER) {
            Err(error) if error.code() == Some(Error::NO_SUCH_TABLE) => None,
            rows => rows?.pop(),
        };
        row.map(|row| Owner::parse(|name| column(&row, name).ok())).transpose()
    }

    fn create(&mut self, server: &str) -> Result<(), Failure> {
        for statement in sql::create(server) {
            self.connection.execute(&statement, TIMEOUT)?;
        }
        Ok(())
    }

    fn claim(&mut self, from: Stamp, to: Stamp) -> Result<(), Failure> {
        Ok(self.connection.execute(&sql::claim(from, to), TIMEOUT)?)
    }

    fn write(&mut self, fence: Stamp, commit: &Commit) -> Result<(), Failure> {
        let timeout = write_timeout(rows::size(&commit.writes));
        for packet in sql::commit(fence, commit, self.max_packet)? {
            self.connection.execute(&packet, timeout)?;
        }
        Ok(())
    }

    fn row(&mut self, key: &Key) -> Result<Option<Row>, Failure> {
        let condition = format!("doc = {} AND part = {}", sql::hex(&key.doc), sql::hex(&key.part));
        Ok(self.select(key.table, &condition)?.pop())
    }

    fn start(&mut self) -> Result<Vec<Row>, Failure> {
        self.select(Table::Start, "TRUE")
    }

    fn history(&mut self, doc: &str, first: &str) -> Result<Vec<Row>, Failure> {
        let condition = format!("doc = {} AND part >= {}", sql::hex(doc), sql::hex(first));
        self.select(Table::History, &condition)
    }
}

fn column<T: FromValue>(row: &mysql_async::Row, name: &str) -> Result<T, Failure> {
    row.get_opt(name).and_then(Result::ok).ok_or_else(|| missing(name))
}

fn missing(column: &str) -> Failure {
    Failure::Refused(format!("the database's reply has no valid column `{column}`"))
}
