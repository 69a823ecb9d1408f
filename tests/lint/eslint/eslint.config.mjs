// SPDX-License-Identifier: Apache-2.0
// For the JavaScript files that tests/lint/new-files lists; see tests/lint/javascript.sh.
import js from '@eslint/js';
import {defineConfig} from 'eslint/config';
import globals from 'globals';

const BROWSER_FILES = ['daemon/ui/assets/**'];

export default defineConfig([
  js.configs.recommended,
  {rules: {'eqeqeq': 'error', 'no-var': 'error', 'prefer-const': 'error'}},
  {files: BROWSER_FILES, languageOptions: {globals: {...globals.browser, Chart: 'readonly'}}},
  {ignores: BROWSER_FILES, languageOptions: {globals: globals.nodeBuiltin}},
]);
