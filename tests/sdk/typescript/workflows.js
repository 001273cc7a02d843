// Workflows that the scenarios of the tests run. The Python side has the same ones under the same names.

const { defineSearchAttributeKey } = require('@temporalio/common');
const wf = require('@temporalio/workflow');

const QUICKLY = { initialInterval: '10ms', backoffCoefficient: 1 };
const ONCE = { maximumAttempts: 1 };

/** Activities with a minute to run and the given options. */
function activities(options = {}) {
  return wf.proxyActivities({ startToCloseTimeout: '1 minute', ...options });
}

exports.Greeting = async (name) => await activities().greet(name);

/** Adds what signals bring until one says that it is enough. */
exports.Counter = async () => {
  let sum = 0;
  let finished = false;
  wf.setHandler(wf.defineSignal('add'), (number) => void (sum += number));
  wf.setHandler(wf.defineSignal('finish'), () => void (finished = true));
  wf.setHandler(wf.defineQuery('total'), () => sum);
  await wf.condition(() => finished);
  return sum;
};

exports.Sleeper = async (milliseconds) => {
  await wf.sleep(milliseconds);
  return 'awake';
};

/** A timer that is cancelled because another fires first. */
exports.Race = async () => {
  const scope = new wf.CancellationScope();
  const slow = scope.run(() => wf.sleep('1 hour')).catch(() => undefined);
  await wf.sleep(10);
  scope.cancel();
  await slow;
  return 'the short timer';
};

/** Continues as new until the number is zero; returns the number of runs. */
exports.Chain = async (left, runs) => {
  if (left === 0) return runs + 1;
  return await wf.continueAsNew(left - 1, runs + 1);
};

exports.Repeated = async () => {
  const runs = (wf.workflowInfo().lastResult ?? 0) + 1;
  wf.setHandler(wf.defineQuery('runs'), () => runs);
  await wf.condition(() => runs < 3);
  return runs;
};

exports.Retrying = async (attempt) => await activities({ retry: QUICKLY }).fail_until(attempt);

exports.Hopeless = async () => await activities().fail_for_good();

exports.Broken = async () => {
  throw wf.ApplicationFailure.create({ message: 'out of order', type: 'OutOfOrder' });
};

exports.Remembering = async () => await activities({ heartbeatTimeout: '1 minute', retry: QUICKLY }).remember();

/** One attempt of an activity that hangs (or that no worker polls), with the timeouts given in milliseconds. */
exports.Hanging = async (timeouts, queue) => {
  const names = {
    schedule_to_close_timeout: 'scheduleToCloseTimeout',
    schedule_to_start_timeout: 'scheduleToStartTimeout',
    start_to_close_timeout: 'startToCloseTimeout',
    heartbeat_timeout: 'heartbeatTimeout',
  };
  const options = { retry: ONCE, taskQueue: queue || undefined };
  for (const [name, value] of Object.entries(timeouts)) options[names[name]] = value;
  await wf.proxyActivities(options).hang();
};

/** Cancels its own activity once notified that it is running, and returns the activity's result. */
exports.Cancelling = async () => {
  let told = false;
  wf.setHandler(wf.defineSignal('cancel_it'), () => void (told = true));
  const scope = new wf.CancellationScope();
  const options = { heartbeatTimeout: '2s', cancellationType: 'WAIT_CANCELLATION_COMPLETED' };
  const running = scope.run(() => activities(options).heartbeat_until_cancelled());
  await wf.condition(() => told);
  scope.cancel();
  return await running;
};

/** Runs an activity of its own while it is being cancelled, then obeys. */
exports.Stubborn = async () => {
  try {
    await wf.condition(() => false);
  } catch (error) {
    await wf.CancellationScope.nonCancellable(() => activities().greet('cleanup'));
    throw error;
  }
};

exports.Elsewhere = async () => await activities({ activityId: 'elsewhere' }).complete_elsewhere();

exports.Local = async (name) => await wf.proxyLocalActivities({ startToCloseTimeout: '1 minute' }).greet(name);

exports.Gated = async (gate) => await activities({ startToCloseTimeout: '10s', retry: QUICKLY }).gated(gate);

/** A balance that updates change, until one closes the account. */
exports.Account = async () => {
  let balance = 0;
  let closed = false;
  const check = (amount) => {
    if (amount <= 0) throw wf.ApplicationFailure.create({ message: 'nothing to deposit', type: 'Nothing' });
  };
  wf.setHandler(wf.defineUpdate('deposit'), (amount) => (balance += amount), { validator: check });
  wf.setHandler(wf.defineUpdate('transfer'), async (amount) => {
    const greeting = await activities().greet('bank');
    balance += amount;
    return `${greeting} ${balance}`;
  });
  wf.setHandler(wf.defineUpdate('overdraw'), async () => {
    throw wf.ApplicationFailure.create({ message: 'no credit', type: 'Poor' });
  });
  wf.setHandler(wf.defineUpdate('close'), () => void (closed = true));
  wf.setHandler(wf.defineQuery('funds'), () => balance);
  await wf.condition(() => closed && wf.allHandlersFinished());
  return balance;
};

/** What a failover interrupts: two activities, one of them retrying, a timer, a signal and a query. */
exports.Journey = async (name) => {
  let at = 'leaving';
  let ticket;
  wf.setHandler(wf.defineSignal('board'), (given) => void (ticket = given));
  wf.setHandler(wf.defineQuery('place'), () => at);
  const greeting = await activities().greet(name);
  at = 'platform';
  await wf.condition(() => ticket !== undefined);
  at = 'train';
  await wf.sleep(100);
  const attempt = await activities({ retry: QUICKLY }).fail_until(3);
  at = 'arrived';
  return `${greeting} Ticket ${ticket}, attempt ${attempt}`;
};

/** Sets its search attribute `Stage` to what signals say, until one says that it is enough. */
exports.Labelled = async () => {
  const key = defineSearchAttributeKey('Stage', 'KEYWORD');
  let finished = false;
  wf.setHandler(wf.defineSignal('enter'), (value) => wf.upsertSearchAttributes([{ key, value }]));
  wf.setHandler(wf.defineSignal('finish'), () => void (finished = true));
  await wf.condition(() => finished);
};

/** Ends with what a signal brings. */
exports.Part = async () => {
  let brought;
  wf.setHandler(wf.defineSignal('bring'), (thing) => void (brought = thing));
  await wf.condition(() => brought !== undefined);
  return `part ${brought}`;
};

/** Starts children, signals them through both kinds of handle, and cancels the last one. */
exports.Family = async (waits) => {
  let mayGoOn = !waits;
  wf.setHandler(wf.defineSignal('go_on'), () => void (mayGoOn = true));
  const id = wf.workflowInfo().workflowId;
  const start = (number) => wf.startChild('Part', { workflowId: `${id}-${number}` });
  const children = [await start(0), await start(1)];
  const scope = new wf.CancellationScope();
  const last = await scope.run(() => start(2));
  await wf.condition(() => mayGoOn);
  await children[0].signal('bring', 'one');
  await wf.getExternalWorkflowHandle(`${id}-1`).signal('bring', 'two');
  scope.cancel();
  const results = [await children[0].result(), await children[1].result()];
  try {
    results.push(await last.result());
  } catch (error) {
    results.push(error.cause instanceof wf.CancelledFailure ? 'cancelled' : String(error));
  }
  try {
    await wf.getExternalWorkflowHandle(`${id}-nobody`).signal('bring', 'nothing');
  } catch {
    results.push('nobody');
  }
  return results;
};

/** Returns its amount after a short delay. Without an amount, waits until it is cancelled. */
exports.Transfer = async (amount) => {
  await wf.sleep(amount ? 200 : '1 hour');
  return amount;
};

/** Calls the bank repeatedly until it is asked to leave. One more operation runs throughout. */
exports.Customer = async () => {
  let leaves = false;
  wf.setHandler(wf.defineSignal('leave'), () => void (leaves = true));
  const bank = wf.createNexusServiceClient({ endpoint: 'bank', service: require('./bank') });
  const scope = new wf.CancellationScope();
  const standing = await scope.run(() => bank.startOperation('transfer', 0));
  const results = [];
  while (!leaves) {
    const doubled = await bank.executeOperation('double', results.length + 1);
    results.push(await bank.executeOperation('transfer', doubled));
  }
  scope.cancel();
  const stopped = await standing.result().catch((error) => error.cause instanceof wf.CancelledFailure);
  const refused = await bank.executeOperation('double', -1).catch((error) => error.cause.type === 'BAD_REQUEST');
  return [results, stopped, refused];
};

/** Which builds run an activity before and after the signal `go`. */
exports.Stays = async () => {
  let goes = false;
  wf.setHandler(wf.defineSignal('go'), () => void (goes = true));
  const { build } = activities({ startToCloseTimeout: '10s' });
  const before = await build();
  await wf.condition(() => goes);
  return [before, await build()];
};

exports.Moves = () => exports.Stays();
wf.setWorkflowOptions({ versioningBehavior: 'AUTO_UPGRADE' }, exports.Moves);
