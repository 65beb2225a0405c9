/**
 * The keys that a gateway group keeps in the control store (docs/internals/routing.md#gateway-groups):
 *   groups/NAME/head     the *head record*: the coordinator, voters, members and a lower bound for the served head
 *   groups/NAME/switch   an *order*: an operator's request to serve another feed, while `drover switch` runs
 */
import * as v from 'valibot'
import { Fault } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Control, Item } from '#cluster/control/control.ts'
import { boundedString, integer, type Schema } from '#base/lib/schema.ts'
import { type HeadRecord, headRecordShape } from './codec.ts'

const POLL_INTERVAL_MS = 100
/** TTL of an order, so that it expires if its command is killed. */
const ORDER_TTL_MS = 5_000

/** The feed that `drover switch` asks for. A field that is absent matches every feed. */
export interface TargetFeed {
  readonly cluster?: string | undefined
  readonly generation?: number | undefined
  /** Skips the comparison of the feed with the served head. */
  readonly isForced?: boolean | undefined
}

/** An operator's request to serve another feed, as it is kept in the control store. */
export interface SwitchOrder extends TargetFeed {
  /** The control store lease of the command that wrote the order. It also identifies the order. */
  readonly lease: string
  /** The coordinator's response: `SWITCHED`, or the reason why it is waiting. */
  readonly response?: string | undefined
}

export const SWITCHED = 'switched'

const orderShape = v.strictObject({
  cluster: v.optional(boundedString(1, 255)),
  generation: v.optional(integer()),
  isForced: v.optional(v.boolean()),
  lease: boundedString(1, 64),
  response: v.optional(boundedString(1, 4_096)),
})

/** The subset of the control store that gateways use. They need neither its leases nor its watches. */
export type GroupStore = Pick<Control, 'list' | 'write' | 'isCompacted'>

/** The result of one read of a group's keys, with functions that update them. */
export interface StoredGroup {
  readonly record: HeadRecord | undefined
  /** Revision of the head record, or 0 if there is none. */
  readonly revision: number
  readonly order: SwitchOrder | undefined
  /**
   * Replaces the head record by compare-and-set: writes only if it is unchanged since the read, and returns
   * whether it did.
   *
   * @throws Fault control/*
   */
  writeRecord(record: HeadRecord): Promise<boolean>
  /** Replaces the order, in the same way. */
  writeOrder(order: SwitchOrder): Promise<boolean>
}

/**
 * Reads a gateway group's head record and switch order with one linearizable read.
 *
 * @throws Fault control/invalid if the record cannot be decoded, or another control/* if the read fails
 */
export async function readGroup(control: GroupStore, group: string): Promise<StoredGroup> {
  const prefix = `groups/${group}/`
  const { items } = await control.list(prefix)

  const itemAt = (key: string): Item =>
    items.find((item) => item.key === key) ?? { key, value: '', revision: 0 }
  const head = itemAt(`${prefix}head`)
  const order = itemAt(`${prefix}switch`)

  const write = async ({ key, revision }: Item, value: object, lease?: string): Promise<boolean> => {
    const outcome = await control.write([{ key, value: JSON.stringify(value), lease }], [{ key, revision }])
    return outcome.kind === 'done'
  }

  const found = valueOf<HeadRecord>(head, headRecordShape)
  if (found === undefined && head.revision > 0)
    throw new Fault(
      'control/invalid',
      `cannot decode ${head.key} as a head record of this release: start the gateways with a different --group`,
    )

  return {
    // Default to empty lists, because a record of an earlier build lacks these two fields.
    record: found && { ...found, voters: found.voters ?? [], doubters: found.doubters ?? [] },
    revision: head.revision,
    order: valueOf(order, orderShape),
    writeRecord: (next) => write(head, next),
    writeOrder: (next) => write(order, next, next.lease),
  }
}

/** Decodes an item's JSON. Returns undefined if the item is absent or malformed. */
function valueOf<T>({ value }: Item, shape: Schema): T | undefined {
  if (value === '') return undefined

  try {
    const parsed: unknown = JSON.parse(value)
    return v.is(shape, parsed) ? (parsed as T) : undefined
  } catch (error) {
    if (error instanceof SyntaxError) return undefined
    throw error
  }
}

export interface SwitchDeps {
  readonly control: Control
  readonly clock: Clock
  /** Called with each new reason why the switch is waiting. */
  readonly onWaiting?: (reason: string) => void
}

/**
 * Orders the gateways to serve another feed, and resolves once none binds requests to the old one. The call is idempotent.
 *
 * @returns a head of the new feed that the gateways have reached
 * @throws Fault switch/no-group, switch/timeout, control/*
 */
export async function switchFeed(
  {
    group,
    timeoutMs,
    cluster,
    generation,
    isForced,
  }: TargetFeed & { readonly group: string; readonly timeoutMs: number },
  { control, clock, onWaiting }: SwitchDeps,
): Promise<HeadRecord['floor']> {
  const untilMs = clock.nowMs() + timeoutMs
  let lease = (await control.grant(ORDER_TTL_MS)).id
  let reason = 'no gateway has responded'

  try {
    while (clock.nowMs() < untilMs) {
      if (!(await control.renew(lease))) lease = (await control.grant(ORDER_TTL_MS)).id

      const { record: found, order, writeOrder } = await readGroup(control, group)
      if (found === undefined)
        throw new Fault(
          'switch/no-group',
          `gateway group "${group}" not found: start the gateways with the same --control and --group`,
        )

      if (order === undefined) await writeOrder({ cluster, generation, isForced, lease })
      const response = order && order.lease !== lease ? 'another switch is in progress' : order?.response
      if (response === SWITCHED) return found.floor

      if (response !== undefined && response !== reason) onWaiting?.(response)
      reason = response ?? reason
      await clock.sleep(POLL_INTERVAL_MS)
    }

    throw new Fault('switch/timeout', `the gateways have not switched within ${timeoutMs} ms: ${reason}`)
  } finally {
    await control.revoke(lease)
  }
}
