// The TypeScript SDK as a process: one JSON request per line in, one JSON response per line out, in any order.
//
// A request is {"call", "do", ...arguments}; its response is {"call", "answer"} or {"call", "error"}. The operations
// are the members of `operations`. The Python driver speaks the same protocol. Ends when its input does.

const { readFileSync } = require('node:fs');
const readline = require('node:readline');
const {
  Client,
  Connection,
  WithStartWorkflowOperation,
  WorkflowExecutionAlreadyStartedError,
  WorkflowFailedError,
  WorkflowUpdateFailedError,
} = require('@temporalio/client');
const failures = require('@temporalio/common');
const { Worker, NativeConnection, Runtime, DefaultLogger } = require('@temporalio/worker');
const { WorkflowRunOperationHandler, startWorkflow } = require('@temporalio/nexus');
const nexus = require('nexus-rpc');
const { activities, gate } = require('./activities');

// Standard output belongs to the protocol.
Runtime.install({ logger: new DefaultLogger('WARN', (entry) => console.error(entry.message, entry.meta)) });

/** Returns the cached result of `make` for `key`. */
function memo(make) {
  const made = new Map();
  return (key) => {
    if (!made.has(key)) made.set(key, make(key));
    return made.get(key);
  };
}

/** What the environment says, in the variables of the published CLI. */
function tlsOf(environment) {
  const read = (variable) => environment[variable] && readFileSync(environment[variable]);
  const serverRootCACertificate = read('TEMPORAL_TLS_SERVER_CA_CERT_PATH');
  if (!serverRootCACertificate) return undefined;
  const crt = read('TEMPORAL_TLS_CLIENT_CERT_PATH');
  const clientCertPair = crt && { crt, key: read('TEMPORAL_TLS_CLIENT_KEY_PATH') };
  // Node.js refuses an IP address as the name of a server. Every certificate of the tests is valid for localhost too.
  const serverNameOverride = environment.TEMPORAL_TLS_SERVER_NAME ?? 'localhost';
  return { serverRootCACertificate, clientCertPair, serverNameOverride };
}

const tls = tlsOf(process.env);
const apiKey = process.env.TEMPORAL_API_KEY;
const clientOf = memo(async (address) => new Client({ connection: await Connection.connect({ address, tls, apiKey }) }));
const nativeOf = memo((address) => NativeConnection.connect({ address, tls, apiKey }));
const workflowBundle = { codePath: require.resolve('../../.provision/workflows.js') };
const workers = new Map();

async function handleOf(address, id) {
  return (await clientOf(address)).workflow.getHandle(id);
}

const operations = {
  /** Start the worker `name` on a queue of the server at `address`. */
  async work({ name, address, queue, cache = 100 }) {
    const worker = await Worker.create({
      connection: await nativeOf(address),
      taskQueue: queue,
      workflowBundle,
      activities,
      maxCachedWorkflows: cache,
      shutdownForceTime: '5s',
    });
    workers.set(name, { worker, running: worker.run() });
  },

  /** Start a worker for the Nexus service `bank`, in the namespace `bank`. */
  async serve({ name, address, queue }) {
    const bank = nexus.serviceHandler(require('./bank'), {
      async double(_, amount) {
        if (amount < 0) throw new nexus.HandlerError('BAD_REQUEST', 'negative');
        return 2 * amount;
      },
      transfer: new WorkflowRunOperationHandler((context, amount) =>
        startWorkflow(context, 'Transfer', { workflowId: `transfer-${context.requestId}`, args: [amount] }),
      ),
    });
    const worker = await Worker.create({
      connection: await nativeOf(address),
      namespace: 'bank',
      taskQueue: queue,
      workflowBundle,
      nexusServices: [bank],
      shutdownForceTime: '5s',
    });
    workers.set(name, { worker, running: worker.run() });
  },

  /** Start a worker of the deployment `shop`, whose build is `name`. */
  async deploy({ name, address, queue }) {
    const worker = await Worker.create({
      connection: await nativeOf(address),
      taskQueue: queue,
      workflowBundle,
      activities: { build: async () => name },
      workerDeploymentOptions: {
        version: { deploymentName: 'shop', buildId: name },
        useWorkerVersioning: true,
        defaultVersioningBehavior: 'PINNED',
      },
      shutdownForceTime: '5s',
    });
    workers.set(name, { worker, running: worker.run() });
  },

  /** Show another token from now on, without a new connection. */
  async renew({ address, token }) {
    (await clientOf(address)).connection.setApiKey(token);
    await (await nativeOf(address)).setApiKey(token);
  },

  async stop({ name }) {
    const { worker, running } = workers.get(name);
    workers.delete(name);
    worker.shutdown();
    await running;
  },

  /** Start a workflow, with `signal` by signal-with-start; returns the run id. */
  async start({ address, queue, id, workflow, args, timeout, reuse, conflict, signal, cron, attributes = {}, eager }) {
    // The response to an eager start is for a worker on the same connection.
    const { workflow: client } = eager
      ? new Client({ connection: await nativeOf(address) })
      : await clientOf(address);
    const options = {
      workflowId: id,
      taskQueue: queue,
      args,
      workflowExecutionTimeout: timeout ?? undefined,
      workflowIdReusePolicy: reuse ?? 'ALLOW_DUPLICATE',
      workflowIdConflictPolicy: conflict ?? undefined,
      cronSchedule: cron,
      requestEagerStart: eager ?? false,
      typedSearchAttributes: Object.entries(attributes).map(pair),
    };
    const handle = signal
      ? await client.signalWithStart(workflow, { ...options, signal, signalArgs: [] })
      : await client.start(workflow, options);
    return handle.firstExecutionRunId ?? handle.signaledRunId;
  },

  /** Start a workflow at a fixed interval, whether or not others still run. */
  /** Run an activity without a workflow. */
  async execute_activity({ address, queue, id, activity, args }) {
    const there = await clientOf(address);
    return there.activity.execute(activity, { id, taskQueue: queue, args, startToCloseTimeout: '30s' });
  },

  async schedule({ address, queue, id, workflow, args, every }) {
    await (await clientOf(address)).schedule.create({
      scheduleId: id,
      spec: { intervals: [{ every: `${every}s` }] },
      policies: { overlap: 'ALLOW_ALL' },
      action: { type: 'startWorkflow', workflowType: workflow, workflowId: id, taskQueue: queue, args },
    });
  },

  async unschedule({ address, id }) {
    await (await clientOf(address)).schedule.getHandle(id).delete();
  },

  /** The result of a workflow, or {"failure": how it ended}. */
  async result({ address, id }) {
    try {
      return await (await handleOf(address, id)).result();
    } catch (error) {
      if (error instanceof WorkflowFailedError) return { failure: told(error.cause) };
      throw error;
    }
  },

  async signal({ address, id, name, args }) {
    await (await handleOf(address, id)).signal(name, ...args);
  },

  /** The result of an update, or {"failure": how it ended}. `update` is its id. */
  async update({ address, id, name, args, update }) {
    try {
      return await (await handleOf(address, id)).executeUpdate(name, { args, updateId: update ?? undefined });
    } catch (error) {
      if (error instanceof WorkflowUpdateFailedError) return { failure: told(error.cause) };
      throw error;
    }
  },

  /** The result of an update that starts its workflow if it does not run. */
  async update_with_start({ address, queue, id, workflow, name, args }) {
    const { workflow: client } = await clientOf(address);
    const options = { workflowId: id, taskQueue: queue, args: [], workflowIdConflictPolicy: 'USE_EXISTING' };
    const startWorkflowOperation = new WithStartWorkflowOperation(workflow, options);
    return await client.executeUpdateWithStart(name, { args, startWorkflowOperation });
  },

  async query({ address, id, name }) {
    return await (await handleOf(address, id)).query(name);
  },

  async cancel({ address, id }) {
    await (await handleOf(address, id)).cancel();
  },

  async terminate({ address, id }) {
    await (await handleOf(address, id)).terminate('by the test');
  },

  async status({ address, id }) {
    return (await (await handleOf(address, id)).describe()).status.name;
  },

  /** The ids of the pending activities that are with a worker. */
  async pending({ address, id }) {
    const { raw } = await (await handleOf(address, id)).describe();
    return raw.pendingActivities.filter((activity) => activity.lastStartedTime).map((activity) => activity.activityId);
  },

  async complete_activity({ address, id, activity, result }) {
    await (await clientOf(address)).activity.complete({ workflowId: id, activityId: activity }, result);
  },

  /** Replay the history of a workflow; fails if the workflow would have done anything else. */
  async replay({ address, id }) {
    const history = await (await handleOf(address, id)).fetchHistory();
    await Worker.runReplayHistory({ workflowBundle, replayName: id }, history, id);
  },

  async list({ address, query }) {
    const ids = [];
    for await (const execution of (await clientOf(address)).workflow.list({ query })) ids.push(execution.workflowId);
    return ids;
  },

  async count({ address, query }) {
    return (await (await clientOf(address)).workflow.count(query)).count;
  },

  async open_gate({ gate: name }) {
    gate(name).open();
  },
};

/** A search attribute: a text is a Keyword, a number an Int, a list a KeywordList. */
function pair([name, value]) {
  const type = Array.isArray(value) ? 'KEYWORD_LIST' : typeof value === 'number' ? 'INT' : 'KEYWORD';
  return { key: failures.defineSearchAttributeKey(name, type), value };
}

/** A failure and its causes in words that are the same for every SDK. */
function told(failure) {
  if (failure instanceof failures.ActivityFailure) return `activity: ${told(failure.cause)}`;
  if (failure instanceof failures.ApplicationFailure) return `application ${failure.type}: ${failure.message}`;
  if (failure instanceof failures.TimeoutFailure) return `timeout ${failure.timeoutType}`;
  if (failure instanceof failures.CancelledFailure) return 'canceled';
  if (failure instanceof failures.TerminatedFailure) return 'terminated';
  return String(failure);
}

async function answer({ call, do: operation, ...request }) {
  try {
    return { call, answer: (await operations[operation](request)) ?? null };
  } catch (error) {
    if (error instanceof WorkflowExecutionAlreadyStartedError) return { call, error: 'already started' };
    return { call, error: `${error.stack}\n${error.cause?.stack ?? ''}` };
  }
}

readline
  .createInterface({ input: process.stdin })
  .on('line', async (line) => console.log(JSON.stringify(await answer(JSON.parse(line)))))
  .on('close', () => process.exit(0));
