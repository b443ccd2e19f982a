//! Addresses of repositories, prefixes, refs and paths. Whatever is accepted is safe as an argument of
//! git, and has a canonical form that means the same.

use knot_input::repository::{Address, Prefix, Url, config_path, reference};

fn check_argument(text: &str) {
    assert!(!text.starts_with('-') && !text.contains(char::is_control), "{text:?}");
    assert!(!text.contains(['$', '`', '\\']), "{text:?}");
    assert!(text.split('/').all(|part| part != ".."), "{text:?}");
}

pub fn check(text: &str) {
    if let Ok(url) = Url::parse(text) {
        check_argument(&url.to_string());
        assert_eq!(Url::parse(&url.to_string()).as_ref(), Ok(&url));
        let address = Address::parse(text).map(|address| (address.url, address.reference));
        assert_eq!(address, Ok((url.clone(), None)));
        assert!(!url.name().starts_with('.') && !url.name().contains('/'));
        let others = [url.to_string(), format!("{url}/other")];
        assert_eq!(url.find_among(&others), others.first());
        assert!(url.parent().covers(&url) && Prefix::from(url.clone()).covers(&url));
    }
    for address in [Address::parse(text).ok(), Address::of_page(text)].into_iter().flatten() {
        check_argument(&address.url.to_string());
        if let Some(named) = address.reference {
            assert_eq!(reference(&named), Ok(named));
        }
    }
    if let Ok(prefix) = Prefix::parse(text) {
        assert_eq!(Prefix::parse(&prefix.to_string()), Ok(prefix));
    }
    for parse in [reference, config_path] {
        if let Ok(canonical) = parse(text) {
            check_argument(&canonical);
            assert_eq!(parse(&canonical), Ok(canonical));
        }
    }
}
