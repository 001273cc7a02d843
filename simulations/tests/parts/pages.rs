//! The HTML page of a run.

use simulations::{
    report::page::{Escaped, page},
    run, swarm,
    trace::name,
};

#[test]
fn a_page_stands_alone_and_has_a_lane_for_each_cluster() {
    let plan = swarm::plan(7);
    let page = page("seed 7", "simulate replay 7", &plan, &run::run(&plan, true, None));
    for cluster in 0..plan.clusters() {
        assert!(page.contains(&format!("data-cluster=\"{}\"", name(cluster))));
    }
    assert!(page.contains("class=\"message"), "clusters exchanged messages");
    assert!(!page.contains("http") && !page.contains("<link") && !page.contains("@import"));
}

#[test]
fn text_is_escaped() {
    assert_eq!(Escaped("a <b> & \"c\"").to_string(), "a &lt;b&gt; &amp; &quot;c&quot;");
}
