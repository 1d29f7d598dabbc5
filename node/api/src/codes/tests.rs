use super::*;

#[test]
fn codes_are_unique_and_in_order() {
    assert!(ALL.windows(2).all(|pair| pair[0].id < pair[1].id));
}

#[test]
fn titles_hints_and_pages_follow_the_style() {
    for code in ALL {
        assert!(code.id.len() == 6 && code.id.starts_with("EV"), "{}", code.id);
        for text in [code.title, code.hint] {
            let first = text.chars().next().expect("a text has a first letter");
            assert!(!first.is_uppercase() && !text.ends_with('.'), "{}: {text}", code.id);
        }
        assert!(code.page.ends_with('.') && code.page.len() > 30, "{}", code.id);
        assert!((400..600).contains(&code.status), "{}", code.id);
    }
}

#[test]
fn every_exit_code_is_documented() {
    for code in ALL {
        assert!(EXIT_CODES.iter().any(|(exit, _)| *exit == code.exit_code()), "{}", code.id);
    }
}

#[test]
fn a_code_is_found_by_shortened_ids() {
    for word in ["EV0304", "ev0304", "EV304", "ev304", "304", "0304", " EV0304 "] {
        assert_eq!(find(&full_id(word)), Some(&UNKNOWN_SEQUENCE), "{word}");
    }
    assert_eq!(find(&full_id("EV0000")), None);
    assert_eq!(full_id("evener"), "EVENER");
}

#[test]
fn no_hint_or_page_only_refers_to_the_message() {
    for code in ALL {
        let only = ["the message", "as the message says", "see the message"];
        assert!(!only.iter().any(|start| code.hint.starts_with(start)), "{}: {}", code.id, code.hint);
        assert!(code.hint.len() >= 20, "{}: {} is too short", code.id, code.hint);
        assert!(code.page.len() >= 60, "{}: {} is too short", code.id, code.page);
    }
}
