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
import { methodsMatching } from '#gateway/rate-limit/costs.ts'
import { followFiles } from './follow-files.ts'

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
  take: (keys: ApiKeys) => void,
  runtime: Runtime,
): Promise<void> {
  const { keys: source } = values
  if (source !== 'control') return followFiles([source], () => take(readKeys(source)), runtime)
  if (values.control === undefined) throw wrong('--keys control requires --control')
  const { cacheOf, openControl } = await import('#cli/control/open.ts')
  const settings = values as ControlSettings
  const copy = cacheOf<[string, ApiKey][]>(
    { name: 'keys', shape: v.array(entryShape) },
    settings,
    runtime.log,
  )
  const control = openControl(settings, runtime.log)
  runtime.scope.defer(() => control.close())
  const first = Promise.withResolvers<void>()
  const fresh = (keys: ApiKeys): void => {
    take(keys)
    copy.write([...keys])
    first.resolve()
  }
  const kept = copy.read()
  if (kept !== undefined) take(new Map(kept))
  // The cache may contain a key that has since been revoked, so wait for the store until its timeout.
  const timer = kept && runtime.clock.after(settings.controlTimeoutMs, first.resolve)
  runtime.scope.spawn('watch the API keys', (signal) => watchApiKeys(fresh, { ...runtime, control }, signal))
  await first.promise
  timer?.cancel()
}

function readKeys(path: string): ApiKeys {
  let rows: unknown
  try {
    rows = JSON.parse(readFileSync(path, 'utf8'))
  } catch (error) {
    // Omit the message of a syntax error: it quotes the file, which contains secrets.
    throw wrong(
      `${path} ${error instanceof SyntaxError ? 'is not JSON' : `cannot be read: ${messageOf(error)}`}`,
    )
  }
  if (!isObject(rows))
    throw wrong(`${path} must contain a JSON object that maps names to keys, such as ${EXAMPLE}`)
  const keys = new Map(Object.entries(rows).map(([name, row]) => [name, keyOf(name, row)]))
  if (new Set([...keys.values()].map(({ digest }) => digest)).size < keys.size)
    throw wrong(`${path} contains the same key under two names`)
  return keys
}

function keyOf(name: string, row: unknown): ApiKey {
  if (!isObject(row)) throw wrong(`each API key must be an object: ${EXAMPLE}`)
  const { key: text, ...terms } = row
  const isPlain = name !== ANONYMOUS && terms['digest'] === undefined
  if (isPlain && !(typeof text === 'string' && API_KEY_PATTERN.test(text)))
    throw wrong(`API key ${name} requires a "key" field of 16 to 128 letters, digits, dashes or underscores`)
  const key = isPlain ? { ...terms, digest: hashApiKey(text as string) } : row
  const why = validateApiKey(name, key)
  if (why !== undefined) throw wrong(why)
  checkMethods(key)
  return key
}

/**
 * Verifies that each `allow` and `deny` pattern matches a known method. Otherwise a typo in `deny` would
 * silently leave the method allowed.
 *
 * @throws Fault options/keys
 */
export function checkMethods({ allow = [], deny = [] }: ApiKey): void {
  const unknown = [...allow, ...deny].find((pattern) => methodsMatching(pattern).length === 0)
  if (unknown !== undefined) throw wrong(`"${unknown}" matches no method: see docs/rpc.md`)
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}

function wrong(message: string): Fault {
  return new Fault('options/keys', message)
}
