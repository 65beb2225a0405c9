/**
 * Linter configuration. Besides the general rules, it enforces the import rules of tools/check/layers.ts for each
 * folder of src/, and for sim/.
 */
import { globSync } from 'node:fs'
import { basename, join } from 'node:path'
import { defineConfig } from 'oxlint'
import manifest from './package.json' with { type: 'json' }
import {
  allowedImports,
  deterministicPackages,
  moduleOf,
  nodeFolders,
  stateMachines,
} from './tools/check/layers.ts'

const PACKAGES = Object.keys({
  ...manifest.dependencies,
  ...manifest.devDependencies,
  ...manifest.optionalDependencies,
})

/** What an import can begin with: an alias outside src/, or a child of a folder of src/. */
const TARGETS = [
  ...Object.entries(manifest.imports).flatMap(([alias, path]) =>
    path.startsWith('./src/') ? [] : alias.slice(1, -2),
  ),
  ...globSync('*/*', { cwd: join(import.meta.dirname, 'src') }).map((path) => path.replaceAll('\\', '/')),
]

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
  const isOnNode = nodeFolders.some((path) => `${folder}/`.startsWith(`${path}/`))
  const forbidden = TARGETS.filter((path) => !allowed.includes(moduleOf(path)))
  const patterns = [
    { regex: '^\\.\\./', message: 'use ./ inside a folder and #folder/ across one' },
    {
      // A negated group would exempt its imports from the other patterns too. That is harmless only for a state
      // machine, whose allowed folders have no Node code.
      ...(folder in stateMachines
        ? { group: ['#*/**', ...allowed.map((path) => `!#${path}/**`)] }
        : { regex: `^#(${forbidden.join('|')})(/|$)` }),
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

const withOwn = (module: string) => [module, ...(allowedImports[module] ?? [])]
const importRules = [
  // A folder sorts before those inside it, whose overrides must come later.
  ...[...new Set([...Object.keys(allowedImports), ...nodeFolders])]
    .sort()
    .map((folder) => override(folder, withOwn(moduleOf(folder)))),
  ...Object.entries(stateMachines).map(([folder, more]) =>
    override(folder, [folder, 'base/lib', 'ethereum/chain', ...more]),
  ),
]

export default defineConfig({
  plugins: ['typescript', 'import'],
  jsPlugins: ['./tools/check/lint-rules.ts'],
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
    'no-nested-ternary': 'error',
    'drover/await-property': 'error',
    'drover/no-tuple-declaration': 'error',
    'import/no-cycle': ['error', { ignoreTypes: false }],
    'import/no-default-export': 'error',
    'typescript/no-floating-promises': 'error',
    'typescript/no-misused-promises': 'error',
    'typescript/no-explicit-any': 'error',
    // Objects of functions in this project hold closures, which do not depend on `this`.
    'typescript/unbound-method': 'off',
    // `void` also discards the value of `count++` or of an `await`, where a callback must return nothing.
    'typescript/no-meaningless-void-operator': 'off',
    'typescript/restrict-template-expressions': 'off',
    'typescript/no-base-to-string': 'off',
    'no-unused-vars': ['error', { argsIgnorePattern: '^_', varsIgnorePattern: '^_' }],
  },
  overrides: [
    // oxlint and node:test load these files through their default export.
    {
      files: ['oxlint.config.ts', 'tools/check/lint-rules.ts', 'tools/test/reporter.ts'],
      rules: { 'import/no-default-export': 'off' },
    },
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
