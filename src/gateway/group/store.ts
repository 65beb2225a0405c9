/**
 * What a front, a set of gateways with one head, keeps in the control store (docs/gateways.md):
 *   fronts/NAME/head     the head record
 *   fronts/NAME/switch   an operator's order to serve another feed, while its command runs
 */
import * as v from 'valibot'
import { Fault } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import type { Control, Item } from '#control/control.ts'
import { boundedString, integer, type Schema } from '#lib/schema.ts'
import { type HeadRecord, headRecordShape } from './codec.ts'
import { CONFIG, generationsIn, useGeneration } from '#control/client/tables.ts'

const LOOK_MS = 100
/** The order of a command that was killed ends after this time. */
const ORDER_MS = 5_000

export interface WantedFeed {
  readonly cluster?: string | undefined
  readonly generation?: number | undefined
  /** The feed is not compared with the served head. */
  readonly isForced?: boolean | undefined
}

export interface SwitchOrder extends WantedFeed {
  readonly lease: string
  /** From the coordinator: SWITCHED, or why it waits. */
  readonly answer?: string | undefined
}

export const SWITCHED = 'switched'

const orderShape = v.strictObject({
  cluster: v.optional(boundedString(1, 255)),
  generation: v.optional(integer()),
  isForced: v.optional(v.boolean()),
  lease: boundedString(1, 64),
  answer: v.optional(boundedString(1, 4_096)),
})

/** Gateways need no leases and no watches. */
export type FrontStore = Pick<Control, 'list' | 'write'>

export interface StoredFront {
  readonly record: HeadRecord | undefined
  /** Of the record; 0 without one. */
  readonly revision: number
  readonly order: SwitchOrder | undefined
  /** Each writes only if its key is still as it was read, and tells whether it has. @throws Fault control/* */
  writeRecord(record: HeadRecord): Promise<boolean>
  writeOrder(order: SwitchOrder): Promise<boolean>
}

/** A linearizable read. @throws Fault control/* */
export async function readFront(control: FrontStore, group: string): Promise<StoredFront> {
  const prefix = `fronts/${group}/`
  const { items } = await control.list(prefix)
  const itemAt = (key: string): Item =>
    items.find((item) => item.key === key) ?? { key, value: '', revision: 0 }
  const [head, order] = [itemAt(`${prefix}head`), itemAt(`${prefix}switch`)]
  const write = async ({ key, revision }: Item, value: object, lease?: string): Promise<boolean> =>
    (await control.write([{ key, value: JSON.stringify(value), lease }], [{ key, revision }])).kind === 'done'
  const found = valueOf<HeadRecord>(head, headRecordShape)
  if (found === undefined && head.revision > 0)
    throw new Fault(
      'control/invalid',
      `${head.key} is no head record of this release: give the gateways another --group`,
    )
  return {
    record: found,
    revision: head.revision,
    order: valueOf(order, orderShape),
    writeRecord: (next) => write(head, next),
    writeOrder: (next) => write(order, next, next.lease),
  }
}

function valueOf<T>({ value }: Item, shape: Schema): T | undefined {
  if (value === '') return undefined
  try {
    const parsed: unknown = JSON.parse(value)
    return v.is(shape, parsed) ? (parsed as T) : undefined
  } catch (thrown) {
    if (thrown instanceof SyntaxError) return undefined
    throw thrown
  }
}

export interface SwitchParts {
  readonly control: Control
  readonly clock: Clock
  /** Hears each new reason for waiting. */
  readonly waits?: (why: string) => void
}

/**
 * Orders the gateways to serve another feed, and resolves when none binds a request to the old one. The generation
 * then becomes the current one of the control store, if that has its plan. The call may be repeated.
 * @returns a head of the new feed that has been reached
 * @throws Fault switch/no-front, switch/timeout, control/*
 */
export async function switchFeed(
  {
    group,
    timeoutMs,
    cluster,
    generation,
    isForced,
  }: WantedFeed & { readonly group: string; readonly timeoutMs: number },
  { control, clock, waits }: SwitchParts,
): Promise<HeadRecord['floor']> {
  const untilMs = clock.nowMs() + timeoutMs
  let lease = (await control.grant(ORDER_MS)).id
  let why = 'no gateway has answered'
  try {
    for (; clock.nowMs() < untilMs; await clock.sleep(LOOK_MS)) {
      if (!(await control.renew(lease))) lease = (await control.grant(ORDER_MS)).id
      const { record: found, order, writeOrder } = await readFront(control, group)
      if (found === undefined)
        throw new Fault(
          'switch/no-front',
          `no gateway has served the front "${group}": start the gateways with this --control and --group`,
        )
      if (order === undefined) await writeOrder({ cluster, generation, isForced, lease })
      const answer = order && order.lease !== lease ? 'another switch is under way' : order?.answer
      if (answer === SWITCHED) {
        await makeCurrent(control, generation)
        return found.floor
      }
      if (answer !== undefined && answer !== why) waits?.(answer)
      why = answer ?? why
    }
    throw new Fault('switch/timeout', `the gateways have not switched within ${timeoutMs} ms: ${why}`)
  } finally {
    await control.revoke(lease)
  }
}

async function makeCurrent(control: Control, generation: number | undefined): Promise<void> {
  if (generation !== undefined && generationsIn((await control.list(CONFIG)).items).plans.has(generation))
    await useGeneration(control, generation)
}
