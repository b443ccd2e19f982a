//! Replacements for the items that the parser of template files imports from the rest of the
//! server. None of them reads the file.

pub mod display {
    pub const SEALED: &str = "sealed";

    pub fn is_sealed(text: &str) -> bool {
        text.parse::<knot_core::secrets::Sealed>().is_ok()
    }
}

pub mod html {
    pub fn icon_names() -> impl Iterator<Item = &'static str> {
        std::iter::empty()
    }
}

pub mod problem {
    #[derive(Debug)]
    pub enum Code {
        InvalidTemplate,
    }

    #[derive(Debug)]
    pub struct SourceLocation {
        pub line: u64,
        pub column: u64,
        pub field: Option<String>,
    }

    #[derive(Debug)]
    pub struct Problem {
        pub code: Code,
        pub detail: String,
        pub location: Option<SourceLocation>,
    }

    impl Problem {
        pub fn new(code: Code, detail: impl Into<String>) -> Self {
            Self { code, detail: detail.into(), location: None }
        }
    }
}

pub mod volumes {
    pub mod retention {
        #[derive(Clone, Copy)]
        pub struct Rule(&'static str);

        impl Rule {
            pub const ALL: [Self; 4] = [Self("last"), Self("days"), Self("weeks"), Self("months")];

            pub fn name(self) -> &'static str {
                self.0
            }
        }
    }
}
