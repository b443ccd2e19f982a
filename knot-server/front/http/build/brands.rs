//! Selects the logos that templates can use as icons from Simple Icons. Each logo is a file of its
//! own, so that a page loads only those that it shows.

macro_rules! logos {
    ($($name:literal = $original:literal,)+) => {
        &[$((concat!("icons/", $original, ".svg"), concat!("brands/", $name, ".svg"))),+]
    };
}

/// The path of each logo in the package, and its name for pages. Before you add a logo, look up its
/// licence in the package's `data/simple-icons.json`.
pub(crate) const FILES: &[(&str, &str)] = logos![
    "alpine" = "alpinelinux",
    "bun" = "bun",
    "c" = "c",
    "cpp" = "cplusplus",
    "debian" = "debian",
    "django" = "django",
    "docker" = "docker",
    "dotnet" = "dotnet",
    "elixir" = "elixir",
    "flutter" = "flutter",
    "go" = "go",
    "haskell" = "haskell",
    "java" = "openjdk",
    "jetbrains" = "jetbrains",
    "jupyter" = "jupyter",
    "kotlin" = "kotlin",
    "kubernetes" = "kubernetes",
    "laravel" = "laravel",
    "linux" = "linux",
    "mariadb" = "mariadb",
    "mysql" = "mysql",
    "node" = "nodedotjs",
    "php" = "php",
    "postgres" = "postgresql",
    "python" = "python",
    "pytorch" = "pytorch",
    "rails" = "rubyonrails",
    "react" = "react",
    "redis" = "redis",
    "ruby" = "ruby",
    "rust" = "rust",
    "svelte" = "svelte",
    "swift" = "swift",
    "terraform" = "terraform",
    "typescript" = "typescript",
    "ubuntu" = "ubuntu",
];

/// The logos that have a licence of their own.
pub(crate) const ATTRIBUTION: &str = "\
Logos are trademarks of their owners. Simple Icons has redrawn these under their own licences:

Debian: CC-BY-SA-3.0, https://www.debian.org/logos
OpenJDK: BSD-3-Clause, https://hg.openjdk.java.net/duke/duke
PHP: CC-BY-SA-4.0, https://php.net/download-logos.php
Ruby: CC-BY-SA-2.5, https://www.ruby-lang.org/en/about/logo/
Rust: CC-BY-SA-4.0, https://www.rust-lang.org
";

/// Returns an SVG file that has a logo's drawing as the symbol `icon`.
pub(crate) fn symbol(logo: &str) -> Result<String, String> {
    let drawing = logo.split_once("</title>").and_then(|(_, rest)| rest.split_once("</svg>"));
    let (drawing, _) = drawing.ok_or("simple-icons has a new format: correct build/brands.rs")?;
    Ok(format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\">\
         <symbol id=\"icon\" viewBox=\"0 0 24 24\">{drawing}</symbol></svg>\n"
    ))
}
