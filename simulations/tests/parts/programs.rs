//! The notation of the programs that simulated workflows run.

use simulations::program::Program;

#[test]
fn a_program_is_read_as_it_is_written() {
    let text = "act:2 timer:300 signals:1 mark again act:1 pay:7 pass:3 lattice:4 child:2 tell:5 child-in:10002 tell-in:3 nexus:10001 race:2 retry:3 fail end";
    assert_eq!(Program::parse(text).unwrap().to_string(), text);
    assert_eq!(Program::parse("dance"), None);
}
