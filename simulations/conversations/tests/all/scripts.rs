//! The file format of conversations.

use conversations::script::{WIDTH, read, write};

#[test]
fn long_lines_are_wrapped_and_read_as_they_were() {
    let long = ["word"; 60].join(" ");
    let conversations = read("f", &format!("== One\n{long}\n  {long}\n  short\n"));
    assert_eq!(conversations[0].steps[0].output, [&long, "short"]);
    let text = write(&conversations);
    assert!(text.lines().all(|line| line.len() <= WIDTH));
    assert_eq!(read("f", &text), conversations);
}
