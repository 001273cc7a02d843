// The linter's rules for the product's scripts, which run in a browser.
const js = require('@eslint/js');
const globals = require('globals');

module.exports = [js.configs.recommended, { languageOptions: { globals: globals.browser } }];
