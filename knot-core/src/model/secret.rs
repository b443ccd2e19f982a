//! The secrets that users and templates lend to spaces.

use super::{Basis, Template, User, string_enum};
use crate::{
    id::Id,
    sealing::{Sealed, SecretLocation},
};

string_enum! {
    /// The use of a secret.
    pub enum SecretKind {
        /// An environment variable, which has the name of the secret.
        #[default]
        Variable = "variable",
        /// A token with which git signs in over HTTP.
        Token = "token",
        /// A login to the image registry whose host is the name of the secret.
        Registry = "registry",
        /// An SSH key that knot has generated. Only servers use it.
        SshKey = "ssh-key",
    }
}

crate::entity! {
    /// One secret of a user, or of a template: a deploy key.
    ///
    /// `repositories` and `templates` are its scope. Only spaces that match an element get the secret.
    pub struct Secret("secret", 1) {
        /// The name, unique among those of its owner unless two partitions created the same one.
        name: Field<String>,
        /// The use; `None` if only a newer version knows it.
        secret_kind: Field<Option<SecretKind>>,
        /// The user whom it belongs to; `None` for a deploy key.
        owner: Field<Option<Id<User>>>,
        /// The template that a deploy key belongs to.
        template: Field<Option<Id<Template>>>,
        /// The basis of its owner. With another one, the secret is void.
        basis: Field<Basis>,
        /// The user name that goes with a token or a registry login.
        login: Field<String>,
        /// The value, sealed for [`Secret::location`]. That of an SSH key is its seed.
        value: Field<Sealed>,
        /// The public half of an SSH key: its type and base64.
        public_key: Field<String>,
        /// Prefixes of the addresses of repositories, or `*` for all spaces.
        repositories: Set<String> [RemovalWins],
        /// Templates whose spaces get the secret, whatever their repositories are.
        templates: Set<Id<Template>> [RemovalWins],
    }
}

impl Secret {
    /// Returns the location that the value of a secret is sealed for.
    pub fn location(id: Id<Self>) -> SecretLocation<'static> {
        SecretLocation { doc: id.into(), field: "value" }
    }
}
