// A Nexus service, as its callers and its handler know it.

const nexus = require('nexus-rpc');

module.exports = nexus.service('bank', { double: nexus.operation(), transfer: nexus.operation() });
