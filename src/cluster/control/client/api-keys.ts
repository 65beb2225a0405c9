/**
 * API keys of a cluster, stored at `keys/NAME` in the control store (docs/operations/security.md). Only a key's digest is
 * stored, together with its policy.
 */
import * as v from 'valibot'
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Control, Item } from '#cluster/control/control.ts'
import { type Logger, createProblemLog } from '#base/io/logger.ts'
import { boundedArray, findProblem, integer, matching } from '#base/lib/schema.ts'
import { isOriginPattern, ORIGIN_FORMS } from '#base/lib/origins.ts'
import { controlLimits } from './limits.ts'
import { type Revocation, ServedKeys } from './served-keys.ts'

const KEYS = 'keys/'
const RETRY_MS = 1_000

/** Name of the policy that applies to each address that sends no API key. */
export const ANONYMOUS = 'anonymous'
export const API_KEY_PATTERN = /^[\w-]{16,128}$/

/** Limits and permissions of an API key. An absent field sets no limit. */
export interface KeyPolicy {
  /** Cost units per second, across the gateway group. Each call is charged a number of units for its work. */
  readonly rate?: number | undefined
  /** Burst size in cost units. Defaults to twice the rate. */
  readonly burst?: number | undefined
  /**
   * The methods that the key may call (`allow`) and may not call (`deny`). A trailing `*` matches any suffix.
   */
  readonly allow?: readonly string[] | undefined
  readonly deny?: readonly string[] | undefined
  /**
   * Methods and tracers that are added to the gateway's `--forward-methods` and `--deny-methods` for this
   * key.
   */
  readonly forwardMethods?: readonly string[] | undefined
  readonly denyMethods?: readonly string[] | undefined
  /** Maximum number of open WebSockets, across the gateway group. */
  readonly sockets?: number | undefined
  /** Maximum number of calls in a batch, and of blocks in a log or trace query. */
  readonly batchCalls?: number | undefined
  readonly rangeBlocks?: number | undefined
  /**
   * Patterns of the only origins that may use the key (`base/lib/origins.ts`). They replace `--cors-origins`.
   */
  readonly origins?: readonly string[] | undefined
  /**
   * Whether the transactions of `eth_sendRawTransaction` go to the public transaction pool, or to private
   * endpoints.
   */
  readonly lane?: 'public' | 'private' | undefined
}

export interface ApiKey extends KeyPolicy {
  /** keccak-256 of the key's text, as hex. */
  readonly digest?: string | undefined
}

export type ApiKeys = ReadonlyMap<string, ApiKey>

const nameShape = matching('1 to 64 letters, digits, dots, dashes or underscores', /^[\w.-]{1,64}$/)
const methods = v.optional(
  boundedArray(matching('a method name, or a prefix followed by *', /^([\w.]+\*?|\*)$/), 256),
)
const origin = v.pipe(
  v.string(`must be ${ORIGIN_FORMS}`),
  v.check(isOriginPattern, `must be ${ORIGIN_FORMS}`),
)
const origins = v.pipe(
  boundedArray(origin, 64),
  v.check((all) => all.length > 0, 'must have at least one origin'),
)
const policyFields = {
  rate: v.optional(integer(1)),
  burst: v.optional(integer(1)),
  sockets: v.optional(integer()),
  batchCalls: v.optional(integer()),
  rangeBlocks: v.optional(integer()),
  allow: methods,
  deny: methods,
  forwardMethods: methods,
  denyMethods: methods,
  origins: v.optional(origins),
  lane: v.optional(v.picklist(['public', 'private'])),
}
const policyShape = v.strictObject(policyFields)
const keyShape = v.strictObject({ ...policyFields, digest: matching('32 bytes as hex', /^0x[\da-f]{64}$/) })

/**
 * Validates the name and the fields of an API key. An unknown field is an error, because it may be a limit
 * that this release would not enforce.
 *
 * @returns a description of the problem, or undefined if the key is valid.
 */
export function validateApiKey(name: string, key: unknown): string | undefined {
  const nameProblem = findProblem(nameShape, name)
  if (nameProblem !== undefined) return `the name of an API key${nameProblem}`

  if (Array.isArray(key)) return `the API key ${name} must be an object` // valibot takes [] for an object
  const problem = findProblem(name === ANONYMOUS ? policyShape : keyShape, key)
  return problem && `the API key ${name}${problem}`
}

/**
 * Adds an API key under a name that is not in use.
 *
 * @throws Fault control/conflict if the name exists, or another control/* Fault
 */
export async function addApiKey(control: Control, name: string, key: ApiKey): Promise<void> {
  if (!(await put(control, name, { key })))
    throw new Fault('control/conflict', `API key "${name}" already exists: remove it first`)
}

/**
 * Updates the policy of an API key. Omitted fields are kept, and a field set to undefined is removed.
 *
 * @throws Fault control/conflict on a concurrent update, or another control/* Fault
 */
export async function changeApiKey(control: Control, name: string, changed: KeyPolicy): Promise<void> {
  const old = await rowOf(control, name)
  if (!(await put(control, name, { key: { ...tryParseKey(old.value), ...changed }, old })))
    throw new Fault(
      'control/conflict',
      `API key "${name}" was changed concurrently by another operator: try again`,
    )
}

/**
 * Deletes an API key.
 *
 * @throws Fault control/invalid if it does not exist, or another control/* Fault
 */
export async function removeApiKey(control: Control, name: string): Promise<void> {
  await control.write([{ key: (await rowOf(control, name)).key, value: null }])
}

/**
 * Reads all valid API keys, by name.
 *
 * @param onInvalid called with the reason for each row that is skipped
 * @throws Fault control/*
 */
export async function listApiKeys(control: Control, onInvalid: (reason: string) => void): Promise<ApiKeys> {
  return parseKeys((await control.list(KEYS)).items, onInvalid)
}

interface WatchDeps {
  readonly control: Control
  readonly clock: Clock
  readonly log: Logger
  /** Keeps the revocations across restarts. */
  readonly revocations?: {
    read(): readonly Revocation[] | undefined
    write(all: readonly Revocation[]): void
  }
}

/**
 * Calls `onKeys` with all API keys, once at the start and again after each change, until the signal is
 * aborted. Keeps retrying while the control store is down. A store that is restored from a backup brings back no
 * revoked key (served-keys.ts).
 */
export async function watchApiKeys(
  onKeys: (keys: ApiKeys) => void,
  { control, clock, log, revocations }: WatchDeps,
  signal: AbortSignal,
): Promise<void> {
  const failureLog = createProblemLog(log, {
    job: 'api-keys',
    message: 'cannot read API keys from control store, using last known keys',
    resolved: 'API keys are readable again',
  })

  let saved = revocations?.read() ?? []
  const served = new ServedKeys(saved, secretIdOf)
  const read = async (): Promise<number> => {
    const listing = await control.list(KEYS)
    const rows = served.update(listing)
    if (String(served.revocations()) !== String(saved)) {
      saved = served.revocations()
      revocations?.write(saved)
    }

    onKeys(parseKeys(rows, (error) => log.error('skipping invalid API key', { error })))
    failureLog.resolved()

    const differing = served.differing()
    if (differing.length > 0) {
      log.error(
        "the control store has lost changes of API keys: repeat them, or accept the store's keys by restarting this gateway without its file control-*-revoked-keys",
        { keys: differing },
      )
      log.recordJob?.('api-keys', 'failed')
    }
    return listing.revision
  }

  while (!signal.aborted) {
    try {
      // Read the whole table again after each change.
      for await (const _changes of control.watch(KEYS, await read(), signal)) await read()
    } catch (error) {
      if (signal.aborted || faultCode(error) === undefined) throw error
      failureLog.report({ error: messageOf(error) })
    }

    await clock.sleep(RETRY_MS, signal)
  }
}

/** Returns the digest of a row's key, or the row's name if it has none, as the anonymous one does. */
function secretIdOf({ key, value }: Item): string {
  const digest = tryParseKey(value)?.digest
  return typeof digest === 'string' ? digest : key
}

function parseKeys(items: readonly Item[], onInvalid: (reason: string) => void): ApiKeys {
  const keys = new Map<string, ApiKey>()
  for (const { key, value } of items) {
    const name = key.slice(KEYS.length)
    const row = tryParseKey(value)
    const problem = validateApiKey(name, row)
    if (problem === undefined) keys.set(name, row as ApiKey)
    else onInvalid(problem)
  }
  return keys
}

function tryParseKey(value: string): ApiKey | undefined {
  try {
    return JSON.parse(value)
  } catch {
    return undefined // rejected later by validation
  }
}

async function rowOf(control: Control, name: string): Promise<Item> {
  const row = await control.get(KEYS + name)
  if (row === undefined) throw new Fault('control/invalid', `there is no API key "${name}"`)
  return row
}

/**
 * Validates and stores an API key, provided that its row is still `old`, or is absent if there is no `old`.
 * Returns false if the row has changed.
 */
async function put(control: Control, name: string, row: { key: ApiKey; old?: Item }): Promise<boolean> {
  const problem = validateApiKey(name, row.key)
  if (problem !== undefined) throw new Fault('control/invalid', problem)

  const key = KEYS + name
  const value = JSON.stringify(row.key)
  if (value.length > (row.old?.value.length ?? 0)) await checkCapacity(control, { key, value })

  const { kind } = await control.write([{ key, value }], [{ key, revision: row.old?.revision ?? 0 }])
  return kind === 'done'
}

/**
 * Throws if the table of API keys would be too large with `row`. Gateways read the whole table with one
 * `list` request, so they would receive no more updates if it exceeded that request's limits on count and
 * size.
 */
async function checkCapacity(control: Control, row: Pick<Item, 'key' | 'value'>): Promise<void> {
  const { controlListMax, controlListBytesMax, controlApiKeysPercent } = controlLimits
  const rows = [...(await control.list(KEYS)).items.filter(({ key }) => key !== row.key), row]
  const size = rows.reduce((sum, { key, value }) => sum + key.length + value.length, 0)

  const share = Math.max(rows.length / controlListMax.value, size / controlListBytesMax.value)
  if (share > controlApiKeysPercent.value / 100)
    throw new Fault(
      'control/too-many',
      `API key table is full (${rows.length} keys, ${size} bytes): remove keys or shorten their policies`,
    )
}
