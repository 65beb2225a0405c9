/**
 * Checks that a caller's request gets -32005 or HTTP 503 only with a reason from src/ethereum/rpc/server/retry-reasons.ts, and that
 * each retry reason and each forward reason has a source.
 */
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { FORWARD_REASONS } from '#ethereum/rpc/methods/forward-reasons.ts'
import { RETRY_REASONS } from '#ethereum/rpc/server/retry-reasons.ts'
import type { Source } from './folder-cycles.ts'

const NOT_PRODUCT = /\.(test|contract)\.ts$|\/testing\//
const TABLES = /^src\/ethereum\/rpc\/(server\/retry|methods\/forward)-reasons\.ts$/
const COMMENT_OR_HELP = /^\s*(\/\/|\/?\*|(over|help):)/

/** Each way to produce the code or the status, with the files that may use it. */
const RULES: readonly (readonly [pattern: RegExp, allowed: readonly string[]])[] = [
  [/-32_?005\b/, ['src/ethereum/rpc/server/errors.ts']],
  [
    /code: CODE\.limit|failed\(\s*'limit'|[^=!]= CODE\.limit$/,
    [
      'src/ethereum/rpc/dialect/client-errors.ts', // a node's own error, on which masters and gateways fail over
      'src/replica/rpc/methods/logs.ts', // a refusal of a size, in the form that indexers parse
    ],
  ],
  [
    /\b503\b/,
    [
      'src/ethereum/rpc/server/http.ts', // `/ready`, and responses whose errors are from the table
      'src/base/io/node/http/exchange.ts', // the gate supplies the body
      // These serve operators and other members, not JSON-RPC callers.
      'src/cli/',
      'src/service/',
      'src/cluster/control/',
      'src/cluster/status/',
      'src/master/maintenance/',
    ],
  ],
]

/** Checks all files in src/, and returns a message for each violation. */
export function checkRetrySources(): readonly string[] {
  const root = join(import.meta.dirname, '..', '..')
  const sources = globSync('src/**/*.ts', { cwd: root })
    .map((path) => path.replaceAll('\\', '/'))
    .filter((path) => !NOT_PRODUCT.test(path) && !TABLES.test(path))
    .map((path) => ({ path, text: readFileSync(join(root, path), 'utf8') }))
  const unused = (reasons: object, use: string): string[] =>
    Object.keys(reasons).filter((reason) => {
      const pattern = new RegExp(`(${use})[^\\n]*\\s*'${reason}'`)
      return !sources.some(({ text }) => pattern.test(text))
    })
  return [
    ...sources.flatMap(violationsIn),
    ...unused(RETRY_REASONS, 'retry[A-Z]\\w+\\(').map(
      (reason) => `nothing uses the retry reason ${reason}: remove it`,
    ),
    ...unused(FORWARD_REASONS, '[rR]eason|originOf').map(
      (reason) => `nothing uses the forward reason ${reason}: remove it`,
    ),
  ]
}

function violationsIn({ path, text }: Source): string[] {
  const rules = RULES.filter(([, allowed]) => !allowed.some((start) => path.startsWith(start)))
  return text
    .split('\n')
    .flatMap((line, at) =>
      COMMENT_OR_HELP.test(line) || !rules.some(([pattern]) => pattern.test(line.replace(/ \/\/ .*/, '')))
        ? []
        : `${path}:${at + 1} makes a retryable error without a reason: use retryError (src/ethereum/rpc/server/retry-reasons.ts)`,
    )
}
