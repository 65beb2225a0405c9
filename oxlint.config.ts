/**
 * Linter configuration. Besides the general rules, it enforces the import rules of tools/layers.ts for each
 * folder of src/, and for sim/.
 */
import { basename } from 'node:path'
import { defineConfig } from 'oxlint'
import manifest from './package.json' with { type: 'json' }
import { allowedImports, deterministicPackages, nodeFolders, stateMachines } from './tools/layers.ts'

const PACKAGES = Object.keys({
  ...manifest.dependencies,
  ...manifest.devDependencies,
  ...manifest.optionalDependencies,
})

const ALIASES = Object.keys(manifest.imports).map((alias) => alias.slice(1, -2))

const ambient = [
  'Date',
  'performance',
  'setTimeout',
  'setInterval',
  'setImmediate',
  'process',
  'crypto',
  'globalThis',
  'fetch',
  'console',
  'Buffer',
]

const NODE_SUBFOLDERS = nodeFolders.filter((path) => path.includes('/')).map((path) => basename(path))

const NOT_PRODUCT = ['**/*.test.ts', '**/*.contract.ts', '**/testing/**']

/** Builds the override for one folder of src/. An override replaces earlier rules, so each one is complete. */
function override(folder: string, allowed: readonly string[]) {
  const isOnNode = nodeFolders.includes(folder)
  const patterns = [
    { regex: '^\\.\\./', message: 'use ./ inside a folder and #folder/ across one' },
    {
      // A negated group would exempt its imports from the other patterns too. That is harmless only for a state
      // machine, whose allowed folders have no Node code.
      ...(folder in stateMachines
        ? { group: ['#*/**', ...allowed.map((path) => `!#${path}/**`)] }
        : { regex: `^#(${ALIASES.filter((name) => !allowed.includes(name)).join('|')})/` }),
      message: `${folder} may import only: ${allowed.join(', ')}`,
    },
  ]
  const deterministic = [
    {
      regex: `^#(${nodeFolders.join('|')})/|^\\./(.*/)?(${NODE_SUBFOLDERS.join('|')})/`,
      message: `${folder} is deterministic and must not import code that runs on Node`,
    },
    {
      regex: '^node:',
      message: `${folder} is deterministic and must not import Node's modules`,
    },
    {
      regex: `^(${PACKAGES.filter((name) => !deterministicPackages.includes(name)).join('|')})(/|$)`,
      message: `${folder} is deterministic and may import only these packages: ${deterministicPackages.join(', ')}`,
    },
  ]
  return {
    files: [folder === 'sim' ? 'sim/**/*.ts' : `src/${folder}/**/*.ts`],
    excludeFiles: NOT_PRODUCT,
    rules: {
      'no-restricted-imports': ['error', { patterns: isOnNode ? patterns : [...patterns, ...deterministic] }],
      'no-restricted-globals': isOnNode ? 'off' : ['error', ...ambient],
      'no-restricted-properties': isOnNode ? 'off' : ['error', { object: 'Math', property: 'random' }],
    },
  }
}

const withOwn = (top: string) => [top, ...(allowedImports[top] ?? [])]
const importRules = [
  ...Object.keys(allowedImports).map((top) => override(top, withOwn(top))),
  ...nodeFolders.map((folder) => override(folder, withOwn(folder.split('/')[0] ?? ''))),
  ...Object.entries(stateMachines).map(([folder, more]) =>
    override(folder, [folder, 'lib', 'chain', ...more]),
  ),
]

export default defineConfig({
  plugins: ['typescript', 'import'],
  categories: { correctness: 'error' },
  ignorePatterns: [
    'site',
    'src/cluster/feed/codec/gen/**',
    'src/base/lib/ambient.d.ts',
    'test/e2e/clients/ponder/**',
    'crates/**',
    'node_modules/**',
  ],
  rules: {
    'import/no-cycle': ['error', { ignoreTypes: false }],
    'import/no-default-export': 'error',
    'typescript/no-floating-promises': 'error',
    'typescript/no-misused-promises': 'error',
    'typescript/no-explicit-any': 'error',
    // Objects of functions in this project hold closures, which do not depend on `this`.
    'typescript/unbound-method': 'off',
    'typescript/restrict-template-expressions': 'off',
    'typescript/no-base-to-string': 'off',
    'no-unused-vars': ['error', { argsIgnorePattern: '^_', varsIgnorePattern: '^_' }],
  },
  overrides: [
    // oxlint and node:test load these files through their default export.
    { files: ['oxlint.config.ts', 'tools/test-reporter.ts'], rules: { 'import/no-default-export': 'off' } },
    {
      files: ['test/**/*.ts', '**/*.test.ts', '**/*.contract.ts'],
      rules: { 'typescript/no-floating-promises': 'off' },
    },
    {
      files: ['src/gateway/**/*.ts'],
      excludeFiles: [...NOT_PRODUCT, 'src/gateway/group/**', 'src/gateway/status/**'],
      rules: { complexity: ['error', { max: 20 }] },
    },
    ...importRules,
  ],
} as never)
