/** Reads and validates the file of API keys that `--keys` names. */
import {
  ANONYMOUS,
  type ApiKey,
  type ApiKeys,
  API_KEY_PATTERN,
  validateApiKey,
} from '#cluster/control/client/api-keys.ts'
import { readTextFile } from '#base/io/node/disk/text-file.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { hashApiKey } from '#gateway/auth/accounts.ts'
import { checkForwardLists, spellingHint } from '#gateway/calls/policy.ts'
import { methodsMatching } from '#gateway/rate-limit/costs.ts'
import { matches } from '#ethereum/rpc/methods/effects.ts'
import { parseStrictJson } from './strict-json.ts'

const EXAMPLE = '{"shop": {"key": "…", "rate": 1000}}'

/** Reads a file of API keys. @throws Fault options/keys */
export function readKeys(path: string): ApiKeys {
  let text: string
  try {
    text = readTextFile(path)
  } catch (error) {
    throw keysOptionError(`${path} cannot be read: ${messageOf(error)}`)
  }

  const parsed = parseStrictJson(text)
  if ('problem' in parsed) throw keysOptionError(`${path} ${parsed.problem}`)

  const rows = parsed.value
  if (!isObject(rows))
    throw keysOptionError(`${path} must contain a JSON object that maps names to keys, such as ${EXAMPLE}`)

  const keys = new Map(Object.entries(rows).map(([name, row]) => [name, parseKey(name, row)]))
  if (new Set([...keys.values()].map(({ digest }) => digest)).size < keys.size)
    throw keysOptionError(`${path} contains the same key under two names`)
  return keys
}

/** Validates one entry of the file, and replaces a key in plain text with its digest. @throws Fault options/keys */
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
  if (unknown === undefined) return

  const hint = spellingHint(unknown, [...methodsMatching('*'), ...forwardMethods])
  throw keysOptionError(`"${unknown}" matches no method in docs/reference/methods.md${hint}`)
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}

/** Creates the error for an invalid `--keys`. */
export function keysOptionError(message: string): Fault {
  return new Fault('options/keys', message)
}
