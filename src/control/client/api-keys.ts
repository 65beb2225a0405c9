/** The API keys of a cluster, at `keys/NAME` in its control store (docs/edge.md). Only the digest of a key is stored. */
import * as v from 'valibot'
import { Fault, faultCode, messageOf } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import type { Control, Item } from '#control/control.ts'
import { type Logger, logTrouble } from '#io/logger.ts'
import { boundedArray, findProblem, integer, matching } from '#lib/schema.ts'
import { controlLimits } from './limits.ts'

const KEYS = 'keys/'
const RETRY_MS = 1_000

/** The terms under this name hold for each address that sends no key. */
export const ANONYMOUS = 'anonymous'
export const KEY_TEXT = /^[\w-]{16,128}$/

/** A term that is absent sets no limit. */
export interface KeyTerms {
  /** Cost units a second, at each gateway. */
  readonly rate?: number | undefined
  /** Units that can be saved up; twice the rate where it is absent. */
  readonly burst?: number | undefined
  /** Names of methods. A `*` at the end stands for any rest. */
  readonly allow?: readonly string[] | undefined
  readonly deny?: readonly string[] | undefined
  /** Open WebSockets at each gateway. */
  readonly sockets?: number | undefined
  /** Where the transactions of `eth_sendRawTransaction` go. */
  readonly lane?: 'public' | 'private' | undefined
}

export interface ApiKey extends KeyTerms {
  /** keccak-256 of the key's text, as hex. */
  readonly digest?: string | undefined
}

export type ApiKeys = ReadonlyMap<string, ApiKey>

const nameShape = matching('1 to 64 letters, digits, dots, dashes or underscores', /^[\w.-]{1,64}$/)
const methods = v.optional(
  boundedArray(matching('a method, or its beginning and *', /^([\w.]+\*?|\*)$/), 256),
)
const terms = {
  rate: v.optional(integer(1)),
  burst: v.optional(integer(1)),
  sockets: v.optional(integer()),
  allow: methods,
  deny: methods,
  lane: v.optional(v.picklist(['public', 'private'])),
}
const termsShape = v.strictObject(terms)
const keyShape = v.strictObject({ ...terms, digest: matching('32 bytes as hex', /^0x[\da-f]{64}$/) })

/** Undefined for a valid key. An unknown field is an error, because it may be a limit. */
export function whatIsWrong(name: string, key: unknown): string | undefined {
  const ofName = findProblem(nameShape, name)
  if (ofName !== undefined) return `the name of an API key${ofName}`
  if (Array.isArray(key)) return `the API key ${name} must be an object` // valibot takes [] for an object
  const wrong = findProblem(name === ANONYMOUS ? termsShape : keyShape, key)
  return wrong && `the API key ${name}${wrong}`
}

/** @throws Fault control/* */
export async function addApiKey(control: Control, name: string, key: ApiKey): Promise<void> {
  if (!(await put(control, name, { key })))
    throw new Fault('control/conflict', `there is an API key "${name}" already: remove it first`)
}

/** Terms that are not named stay, and undefined removes a term. @throws Fault control/* */
export async function changeApiKey(control: Control, name: string, changed: KeyTerms): Promise<void> {
  const old = await rowOf(control, name)
  if (!(await put(control, name, { key: { ...parsed(old.value), ...changed }, old })))
    throw new Fault('control/conflict', `another operator has just changed the API key "${name}"`)
}

/** @throws Fault control/* */
export async function removeApiKey(control: Control, name: string): Promise<void> {
  await control.write([{ key: (await rowOf(control, name)).key, value: null }])
}

/** @param invalid hears of each row that is left out @throws Fault control/* */
export async function listApiKeys(control: Control, invalid: (why: string) => void): Promise<ApiKeys> {
  return keysIn((await control.list(KEYS)).items, invalid)
}

/** Gives `take` all keys at the start and after each change, until the signal is aborted. It waits for a store that is down. */
export async function followApiKeys(
  take: (keys: ApiKeys) => void,
  { control, clock, log }: { readonly control: Control; readonly clock: Clock; readonly log: Logger },
  signal: AbortSignal,
): Promise<void> {
  const trouble = logTrouble(log, {
    says: 'the API keys cannot be read: the last known ones count',
    over: 'the API keys are read again',
  })
  const read = async (): Promise<number> => {
    const { items, revision } = await control.list(KEYS)
    take(keysIn(items, (error) => log.error('an API key is left out', { error })))
    trouble.over()
    return revision
  }
  for (; !signal.aborted; await clock.sleep(RETRY_MS, signal))
    try {
      for await (const _changes of control.watch(KEYS, await read(), signal)) await read()
    } catch (thrown) {
      if (signal.aborted || faultCode(thrown) === undefined) throw thrown
      trouble.met({ error: messageOf(thrown) })
    }
}

function keysIn(items: readonly Item[], invalid: (why: string) => void): ApiKeys {
  const keys = new Map<string, ApiKey>()
  for (const { key, value } of items) {
    const [name, row] = [key.slice(KEYS.length), parsed(value)]
    const wrong = whatIsWrong(name, row)
    if (wrong === undefined) keys.set(name, row as ApiKey)
    else invalid(wrong)
  }
  return keys
}

function parsed(value: string): ApiKey | undefined {
  try {
    return JSON.parse(value)
  } catch {
    return undefined // refused by its shape
  }
}

async function rowOf(control: Control, name: string): Promise<Item> {
  const row = await control.get(KEYS + name)
  if (row === undefined) throw new Fault('control/invalid', `there is no API key "${name}"`)
  return row
}

async function put(control: Control, name: string, row: { key: ApiKey; old?: Item }): Promise<boolean> {
  const wrong = whatIsWrong(name, row.key)
  if (wrong !== undefined) throw new Fault('control/invalid', wrong)
  const [key, value] = [KEYS + name, JSON.stringify(row.key)]
  if (value.length > (row.old?.value.length ?? 0)) await checkRoom(control, { key, value })
  const { kind } = await control.write([{ key, value }], [{ key, revision: row.old?.revision ?? 0 }])
  return kind === 'done'
}

/** Gateways read the table as one list. Beyond the limits of a list, no change would reach them. */
async function checkRoom(control: Control, row: Pick<Item, 'key' | 'value'>): Promise<void> {
  const { controlListMax, controlListBytesMax, controlApiKeysPercent } = controlLimits
  const rows = [...(await control.list(KEYS)).items.filter(({ key }) => key !== row.key), row]
  const size = rows.reduce((sum, { key, value }) => sum + key.length + value.length, 0)
  const share = Math.max(rows.length / controlListMax.value, size / controlListBytesMax.value)
  if (share > controlApiKeysPercent.value / 100)
    throw new Fault(
      'control/too-many',
      `the table of API keys is full (${rows.length} keys, ${size} bytes): remove keys, or shorten their terms`,
    )
}
