//! Outbound requests from the cluster to this test's web servers.

use std::{
    fs,
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    path::PathBuf,
    sync::{Arc, Mutex},
    thread,
    time::Duration,
};

use serde_json::{Value, json};
use tests::{
    pages,
    pair::{self, Keep},
    provision,
    raw::{Client, payload},
    request::{self, merged},
    sdk::{Language, Sdk},
    server::Server,
    wait,
};

use super::{serve, temporal};

/// A web server whose behavior is selected by the first segment of the path.
struct Web {
    address: String,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Web {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("listen");
        let web = Self { address: listener.local_addr().expect("an address").to_string(), requests: Arc::default() };
        let requests = web.requests.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let requests = requests.clone();
                thread::spawn(move || respond(&stream, &requests));
            }
        });
        web
    }

    fn requests(&self) -> Vec<String> {
        self.requests.lock().expect("no panic here").clone()
    }
}

fn respond(mut stream: &TcpStream, requests: &Mutex<Vec<String>>) -> io::Result<()> {
    let (mut reader, mut request) = (BufReader::new(stream), String::new());
    while 2 < reader.read_line(&mut request)? {}
    let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    reader.by_ref().take(length.unwrap_or(0)).read_to_string(&mut request)?;
    let is_first = {
        let mut requests = requests.lock().expect("no panic here");
        requests.push(request.clone());
        requests.len() == 1
    };
    let path: Vec<_> = request.split(['/', ' ']).skip(2).collect();
    let mut head = |status: u16, header: &str| write!(stream, "HTTP/1.1 {status} So\r\n{header}\r\n\r\n");
    const JSON: &str = "content-type: application/json";
    match path[0] {
        "hangs" => reader.read_line(&mut String::new()).map(drop),
        "drops" => Ok(()),
        "drips" => {
            head(200, JSON)?;
            loop {
                stream.write_all(b" ")?;
                thread::sleep(Duration::from_millis(200));
            }
        }
        "floods" => head(200, JSON).and_then(|()| (0..100).try_for_each(|_| stream.write_all(&vec![b' '; 1 << 20]))),
        "redirects" => head(307, &format!("location: http://{}/answers", path[1])),
        "circles" => head(307, "location: /circles"),
        "moved" => head(308, "location: /answers"),
        "stumbles" if is_first => head(503, JSON),
        _ => head(200, JSON).and_then(|()| stream.write_all(b"42")),
    }
}

/// A cluster whose settings can change.
struct Cluster {
    server: Server,
    client: Client,
    settings: PathBuf,
}

impl Cluster {
    async fn start(name: &str) -> Self {
        let settings = provision::scratch(&format!("{name}-settings")).join("settings.yaml");
        fs::write(&settings, "{}").expect("write settings");
        let file = format!("dynamicConfigClient: {{filepath: {}, pollInterval: 100ms}}", settings.display());
        let server = tokio::task::block_in_place(|| pair::alone(name, Keep::InMemory, &file));
        let client = Client::connect(server.address(0)).await.expect("connect");
        for namespace in ["default", "bank"] {
            let _ = temporal(server.address(0), &format!("operator namespace create -n {namespace}")).ok();
        }
        Self { server, client, settings }
    }

    fn http(&self) -> String {
        pages::http(self.server.address(0))
    }

    /// Callbacks may name any port of 127.0.0.1, but only this address may be dialled.
    async fn allow(&self, address: &str) {
        let template = format!("http://{}/namespaces/{{{{.NamespaceName}}}}/nexus/callback", self.http());
        let settings = json!({
            "callback.allowedAddresses": [{"value": [{"Pattern": "127.0.0.1:*", "AllowInsecure": true}]}],
            "nexus.allowedPrivateAddresses": [{"value": [address]}],
            "component.nexusoperations.callback.endpoint.template": [{"value": template}],
        });
        fs::write(&self.settings, settings.to_string()).expect("write settings");
        let start = with_callback("never ends", &format!("http://{address}"));
        wait::until_async("the settings", async || self.client.call("StartWorkflowExecution", start.clone()).await)
            .await;
    }

    async fn call(&self, rpc: &str, request: Value) -> Value {
        self.client.call(rpc, request).await.unwrap_or_else(|refusal| panic!("{rpc}: {refusal}"))
    }

    async fn endpoint(&self, name: &str, url: &str) {
        self.call("CreateNexusEndpoint", json!({"spec": {"name": name, "target": {"external": {"url": url}}}})).await;
    }

    async fn begin(&self, id: &str, endpoint: &str) {
        let what = json!({"endpoint": endpoint, "service": "s", "operation": "o"});
        self.call("StartNexusOperationExecution", merged(operation(id), what)).await;
    }

    /// Waits until an operation's description contains a text.
    async fn until(&self, id: &str, awaited: &str) {
        self.until_response_contains(
            "DescribeNexusOperationExecution",
            merged(operation(id), json!({"includeOutcome": true})),
            awaited,
        )
        .await;
    }

    async fn until_response_contains(&self, rpc: &str, request: Value, awaited: &str) {
        let check = async || {
            let said = self.call(rpc, request.clone()).await.to_string();
            if said.contains(awaited) { Ok(()) } else { Err(said) }
        };
        wait::until_async(awaited, check).await;
    }
}

fn operation(id: &str) -> Value {
    json!({"namespace": "default", "operationId": id})
}

fn with_callback(id: &str, url: &str) -> Value {
    let callbacks = json!([{"nexus": {"url": url, "header": {"Order": "17"}}}]);
    merged(request::start(id, "nobody"), json!({"completionCallbacks": callbacks}))
}

#[tokio::test(flavor = "multi_thread")]
async fn destinations_that_misbehave_are_named_and_hold_up_nobody_else() {
    let (cluster, web, forbidden) = (Cluster::start("destinations").await, Web::start(), Web::start());
    cluster.allow(&web.address).await;
    let at = |path: &str| format!("http://{}/{path}", web.address);
    let by_name = forbidden.address.replace("127.0.0.1", "localhost");
    let result = payload(&json!(42))["data"].to_string();
    let cases = [
        ("answers", at("answers"), result.as_str()),
        ("moved", at("moved"), &result),
        ("drops", at("drops"), "connection closed before message completed"),
        ("floods", at("floods"), "answers with more than 3145728 bytes"),
        ("circles", at("circles"), "it redirects more than 3 times"),
        ("private", format!("http://{by_name}/answers"), "is no public address"),
        ("to-private", at(&format!("redirects/{}", forbidden.address)), "is no public address"),
        ("to-stranger", at(&format!("redirects/{by_name}")), "is not in callback.allowedAddresses"),
        ("drips", at("drips"), "does not answer within 10 s"),
    ];
    cluster.endpoint("hangs", &at("hangs")).await;
    for number in 0..40 {
        cluster.begin(&format!("hangs {number}"), "hangs").await;
    }
    for (name, url, _) in &cases {
        cluster.endpoint(name, url).await;
        cluster.begin(name, name).await;
    }
    for (name, _, awaited) in cases {
        cluster.until(name, awaited).await;
    }
    cluster.until("hangs 0", "does not answer within 10 s").await;
    cluster.until("hangs 20", "The circuit breaker is open.").await;
    cluster.begin("beside", "answers").await;
    cluster.until("beside", &result).await;
    assert_eq!(forbidden.requests(), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_callback_needs_a_permission_and_is_repeated_until_it_is_taken() {
    let (cluster, web) = (Cluster::start("callbacks").await, Web::start());
    let start = with_callback("told", &format!("http://{}/stumbles", web.address));
    let refusal = cluster.client.call("StartWorkflowExecution", start.clone()).await.unwrap_err();
    assert!(refusal.message.contains("is not in callback.allowedAddresses"), "{refusal}");
    cluster.allow(&web.address).await;
    cluster.call("StartWorkflowExecution", start.clone()).await;
    let _ = temporal(cluster.server.address(0), "workflow terminate -w told").ok();
    let described = json!({"namespace": "default", "execution": {"workflowId": "told"}});
    cluster.until_response_contains("DescribeWorkflowExecution", described, "CALLBACK_STATE_SUCCEEDED").await;
    let [first, second] = web.requests().try_into().expect("two attempts");
    assert_eq!(first, second);
    for part in ["order: 17", "nexus-operation-state: failed", "/workflows/told/", "operation terminated"] {
        assert!(first.contains(part), "{first}");
    }

    let activity = json!({"namespace": "default", "activityId": "alone"});
    let what = json!({
        "activityType": {"name": "A"}, "taskQueue": {"name": "nobody"}, "scheduleToCloseTimeout": "0.1s",
        "completionCallbacks": start["completionCallbacks"],
    });
    cluster.call("StartActivityExecution", merged(activity.clone(), what)).await;
    cluster.until_response_contains("DescribeActivityExecution", activity, "CALLBACK_STATE_SUCCEEDED").await;
    assert!(web.requests()[2].contains("timeoutFailureInfo"), "{:?}", web.requests());
}

#[tokio::test(flavor = "multi_thread")]
async fn two_clusters_that_are_not_connected_call_each_other_over_http() {
    let (callers, handlers) = (Cluster::start("callers").await, Cluster::start("handlers").await);
    callers.allow(&handlers.http()).await;
    handlers.allow(&callers.http()).await;
    callers
        .endpoint("bank", &format!("http://{}/namespaces/bank/task-queues/bank/nexus-services", handlers.http()))
        .await;
    let (sdk, here, there) = (Sdk::start(Language::Go), callers.server.address(0), handlers.server.address(0));
    serve(&sdk, there);
    sdk.work("customers", here, "customers");
    let customer = sdk.run(here, "customers", "customer", "Customer", json!([]));
    super::more_transfers(there);
    super::leave(&customer, there);
}
