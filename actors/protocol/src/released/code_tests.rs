use super::*;

#[test]
fn each_code_is_found_by_its_text_and_numbers_ascend() {
    for code in Code::ALL {
        assert_eq!(Code::parse(code.as_str()), Some(*code));
    }
    assert!(Code::ALL.is_sorted_by_key(|code| code.as_str()));
    assert_eq!(Code::parse("NB0000"), None);
}

#[test]
fn a_code_is_written_as_text_and_one_of_a_newer_node_is_read() {
    assert_eq!(serde_json::to_string(&Code::KernelUnknown).unwrap(), r#""NB0603""#);
    assert_eq!(
        serde_json::from_str::<Code>(r#""NB0603""#).unwrap(),
        Code::KernelUnknown
    );
    assert_eq!(
        serde_json::from_str::<Code>(r#""NB0699""#).unwrap(),
        Code::UnknownReason
    );
}
