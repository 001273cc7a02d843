// Prints the workflows as one file for workers. That takes seconds, so the provisioning does it once for all tests.

const { DefaultLogger, bundleWorkflowCode } = require('@temporalio/worker');

bundleWorkflowCode({ workflowsPath: require.resolve('./workflows'), logger: new DefaultLogger('ERROR') }).then(({ code }) =>
  process.stdout.write(code),
);
