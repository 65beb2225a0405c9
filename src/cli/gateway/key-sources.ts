/**
 * Loads a gateway's API keys from a file or from the control store, and keeps them up to date. Keys from the
 * control store are also cached on disk.
 */
import { readFileSync } from 'node:fs'
import * as v from 'valibot'
import type { ControlSettings } from '#cli/control/open.ts'
import type { Runtime } from '#cli/shared/runtime.ts'
import {
  ANONYMOUS,
  type ApiKey,
  type ApiKeys,
  watchApiKeys,
  API_KEY_PATTERN,
  validateApiKey,
} from '#control/client/api-keys.ts'
import { Fault, messageOf } from '#lib/fault.ts'
import { hashApiKey } from '#gateway/auth/accounts.ts'
import { checkForwardLists } from '#gateway/forward/policy.ts'
import { methodsMatching } from '#gateway/rate-limit/costs.ts'
import { watchFiles } from './watch-files.ts'
import { matches } from '#rpc/effects.ts'

const EXAMPLE = '{"shop": {"key": "…", "rate": 1000}}'
const entryShape = v.pipe(
  v.tuple([v.string(), v.unknown()]),
  v.check(([name, key]) => validateApiKey(name, key) === undefined),
)

/**
 * Calls `onKeys` with the full set of API keys, at startup and after each change. Resolves once the first set
 * has been delivered.
 *
 * @throws Fault options/keys, options/control
 */
export async function followKeys(
  values: { readonly keys: string } & Partial<ControlSettings>,
  onKeys: (keys: ApiKeys) => void,
  runtime: Runtime,
): Promise<void> {
  const { keys: source } = values
  if (source !== 'control') return watchFiles([source], () => onKeys(readKeys(source)), runtime)
  if (values.control === undefined) throw keysOptionError('--keys control requires --control')
  const { CACHED_WAIT_MS, openControlCache, openControl } = await import('#cli/control/open.ts')
  const settings = values as ControlSettings
  const cache = openControlCache<[string, ApiKey][]>(
    { name: 'keys', shape: v.array(entryShape) },
    settings,
    runtime.log,
  )
  const control = openControl(settings, runtime.log)
  runtime.scope.defer(() => control.close())
  const firstUpdate = Promise.withResolvers<void>()
  const onUpdate = (keys: ApiKeys): void => {
    onKeys(keys)
    cache.write([...keys])
    firstUpdate.resolve()
  }
  const cached = cache.read()
  if (cached !== undefined) onKeys(new Map(cached))
  // The cache may contain a key that has since been revoked, so wait briefly for the store.
  const timer = cached && runtime.clock.after(CACHED_WAIT_MS, firstUpdate.resolve)
  runtime.scope.spawn('watch the API keys', (signal) =>
    watchApiKeys(onUpdate, { ...runtime, control }, signal),
  )
  await firstUpdate.promise
  timer?.cancel()
}

function readKeys(path: string): ApiKeys {
  let rows: unknown
  try {
    rows = JSON.parse(readFileSync(path, 'utf8'))
  } catch (error) {
    // Omit the message of a syntax error: it quotes the file, which contains secrets.
    throw keysOptionError(
      `${path} ${error instanceof SyntaxError ? 'is not JSON' : `cannot be read: ${messageOf(error)}`}`,
    )
  }
  if (!isObject(rows))
    throw keysOptionError(`${path} must contain a JSON object that maps names to keys, such as ${EXAMPLE}`)
  const keys = new Map(Object.entries(rows).map(([name, row]) => [name, parseKey(name, row)]))
  if (new Set([...keys.values()].map(({ digest }) => digest)).size < keys.size)
    throw keysOptionError(`${path} contains the same key under two names`)
  return keys
}

function parseKey(name: string, row: unknown): ApiKey {
  if (!isObject(row)) throw keysOptionError(`each API key must be an object: ${EXAMPLE}`)
  const { key: text, ...policy } = row
  const isPlain = name !== ANONYMOUS && policy['digest'] === undefined
  if (isPlain && !(typeof text === 'string' && API_KEY_PATTERN.test(text)))
    throw keysOptionError(
      `API key ${name} requires a "key" field of 16 to 128 letters, digits, dashes or underscores`,
    )
  const key = isPlain ? { ...policy, digest: hashApiKey(text as string) } : row
  const problem = validateApiKey(name, key)
  if (problem !== undefined) throw keysOptionError(problem)
  checkMethods(key)
  return key
}

/**
 * Verifies that each `allow` and `deny` pattern matches a known method. Otherwise a typo in `deny` would
 * silently leave the method allowed.
 *
 * @throws Fault options/keys, or as `checkForwardLists` does
 */
export function checkMethods(key: ApiKey): void {
  checkForwardLists(key)
  const { allow = [], deny = [], forwardMethods = [] } = key
  const unknown = [...allow, ...deny].find(
    (pattern) =>
      methodsMatching(pattern).length === 0 && !forwardMethods.some((name) => matches(pattern, name)),
  )
  if (unknown !== undefined)
    throw keysOptionError(`"${unknown}" matches no method: see docs/reference/methods.md`)
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}

function keysOptionError(message: string): Fault {
  return new Fault('options/keys', message)
}
