/**
 * Loads a gateway's API keys from a file or from the control store, and keeps them up to date. Their digests are
 * cached on disk, for a start while the store is down or the file is invalid.
 */
import { readFileSync } from 'node:fs'
import { resolve } from 'node:path'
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

type KeySettings = { readonly keys: string } & Partial<ControlSettings>

/**
 * Calls `onKeys` with the full set of API keys, at startup and after each change. Resolves once the first set
 * has been delivered.
 *
 * @throws Fault options/keys, options/control
 */
export async function followKeys(
  values: KeySettings,
  onKeys: (keys: ApiKeys) => void,
  runtime: Runtime,
): Promise<void> {
  if (values.keys !== 'control') return followFile(values, onKeys, runtime)
  if (values.control === undefined) throw keysOptionError('--keys control requires --control')
  const { CACHED_WAIT_MS, openControl } = await import('#cli/control/open.ts')
  const settings = values as ControlSettings
  const cache = await openKeyCache(settings, runtime)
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

async function followFile(
  values: KeySettings,
  onKeys: (keys: ApiKeys) => void,
  runtime: Runtime,
): Promise<void> {
  const settings = { ...values, control: resolve(values.keys) } as ControlSettings
  const cache = values.controlCachePath === undefined ? undefined : await openKeyCache(settings, runtime)
  const load = (): void => {
    const keys = readKeys(values.keys)
    onKeys(keys)
    cache?.write([...keys])
  }
  try {
    watchFiles([values.keys], load, runtime)
  } catch (error) {
    const cached = error instanceof Fault ? cache?.read() : undefined
    if (cached === undefined) throw error
    runtime.log.error('the file of API keys is rejected; using its last accepted version', {
      error: messageOf(error),
    })
    onKeys(new Map(cached))
  }
}

async function openKeyCache(settings: ControlSettings, { log }: Runtime) {
  const { openControlCache } = await import('#cli/control/open.ts')
  return openControlCache<[string, ApiKey][]>(
    { name: 'keys', shape: v.array(entryShape), isStaleUnsafe: true },
    settings,
    log,
  )
}

/** Reads a file of API keys. @throws Fault options/keys */
export function readKeys(path: string): ApiKeys {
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
