/** Request and response types of the control store, and the validation that both client and server apply. */
import * as v from 'valibot'
import { Fault } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import type {
  Change,
  Guard,
  Item,
  Listing,
  Put,
  ReadConsistency,
  WriteResult,
} from '#cluster/control/control.ts'
import {
  addressShape,
  type MemberAddress,
  assignmentFields,
  type SnapshotFile,
} from '#cluster/control/codec/raft-messages.ts'
import {
  boundedArray,
  boundedString,
  integer,
  matching,
  parse,
  type Schema,
  strictVariants,
} from '#base/lib/schema.ts'
import { BATCH_WRITES_MAX, controlLimits } from './limits.ts'

/**
 * A change to the store. `grant` creates a lease, whose keys are deleted when it ends. `open` creates a
 * session, within which the store recognizes a retried request and does not run it again.
 */
export type Command =
  | { readonly kind: 'write'; readonly puts: readonly Put[]; readonly guards?: readonly Guard[] }
  | { readonly kind: 'grant'; readonly ttlMs: number }
  | { readonly kind: 'open' }
  | { readonly kind: 'renew' | 'revoke'; readonly lease: string }

/** Result of one command. `id` is set if the command created a lease or a session. */
export type Outcome = (WriteResult & { readonly id?: number }) | { readonly kind: 'full' }

export interface RunRequest {
  readonly kind: 'run'
  readonly commands: readonly Command[]
  /**
   * The client's session, and this request's sequence number in it. Each number runs once, and never after a
   * higher one. A retry returns the original outcomes (Raft thesis §6.3).
   */
  readonly session?: { readonly id: number; readonly number: number }
}

export interface ReadOptions {
  readonly read?: ReadConsistency
  /** Minimum revision of the response. */
  readonly atLeast?: number
}

/** The role and address that a member has, or should have after a membership change. */
export interface MemberSpec {
  readonly id: number
  readonly as: 'voter' | 'learner' | 'removed'
  readonly address?: string
}

export type ControlRequest =
  | ({ readonly kind: 'get'; readonly key: string } & ReadOptions)
  | ({ readonly kind: 'list'; readonly prefix: string } & ReadOptions)
  | { readonly kind: 'changes'; readonly prefix: string; readonly after: number }
  | RunRequest
  | { readonly kind: 'members' | 'snapshot' }
  | { readonly kind: 'changeMembers'; readonly assignments: readonly MemberSpec[] }
  | { readonly kind: 'transfer'; readonly to: number }
  | { readonly kind: 'chunk'; readonly name: string; readonly offset: number }

/** The cluster's membership and leader, as seen by one member. */
export interface Topology {
  /** Id of the responding member. */
  readonly id: number
  /** Identity of the store. Undefined on a new member that no leader has contacted yet. */
  readonly store: string | undefined
  readonly term: number
  readonly commit: number
  /** Id of the leader, or 0 if none is known. */
  readonly leader: number
  /**
   * Only the leader reports `isResponsive` and `match`, the index up to which a member has stored its log.
   */
  readonly members: readonly (MemberAddress &
    MemberSpec & { readonly match?: number; readonly isResponsive?: boolean })[]
}

/** The response type for each kind of request. */
export interface ResponseMap {
  get: { readonly revision: number; readonly item: Item | null }
  list: Listing
  /** All matching changes up to `revision`. */
  changes: { readonly revision: number; readonly changes: readonly Change[] }
  run: readonly Outcome[]
  members: Topology
  changeMembers: Topology
  transfer: Topology
  snapshot: { readonly index: number; readonly files: readonly SnapshotFile[] }
  chunk: Uint8Array
}

export interface ErrorReply {
  readonly error: { readonly code: FaultCode; readonly message: string; readonly leader?: string | undefined }
}

export type Reply = ResponseMap[keyof ResponseMap] | ErrorReply

export function errorReply(code: FaultCode, message: string, leader?: string): ErrorReply {
  return { error: { code, message, leader } }
}

const KEY_MAX = controlLimits.controlKeyMax.value
const VALUE_MAX = controlLimits.controlValueMax.value
const PUTS_MAX = controlLimits.controlPutsMax.value

const key = boundedString(1, KEY_MAX)
const prefix = boundedString(0, KEY_MAX)
const valueText = boundedString(0, VALUE_MAX)
const lease = matching('a lease id, as a string', /^[1-9]\d{0,14}$/)
const readMode = v.union(
  [v.picklist(['linearizable', 'lease', 'follower', 'any']), v.strictObject({ staleMs: integer() })],
  'must be linearizable, lease, follower, any or {"staleMs":N}',
)
const reading = { read: v.optional(readMode), atLeast: v.optional(integer()) }

/**
 * The schema of a put. Like all schemas here it rejects unknown fields. Otherwise a write with a misspelt
 * `guards`, its preconditions, would run unconditionally.
 */
const put = v.strictObject({ key, value: v.nullable(valueText), lease: v.optional(lease) })
const commandFields = strictVariants<Command['kind']>({
  write: {
    puts: boundedArray(put, PUTS_MAX),
    guards: v.optional(boundedArray(v.strictObject({ key, revision: integer() }), PUTS_MAX)),
  },
  grant: { ttlMs: integer(1, controlLimits.controlLeaseTtlMaxMs.value) },
  open: {},
  renew: { lease },
  revoke: { lease },
})

const commandShape: Schema<Command> = v.pipe(
  commandFields as Schema<Command>,
  v.check(
    (command) => validateWrite(command) === undefined,
    ({ input }) => validateWrite(input) ?? '',
  ),
)

const requestShape = strictVariants<ControlRequest['kind']>({
  get: { key, ...reading },
  list: { prefix, ...reading },
  changes: { prefix, after: integer() },
  run: {
    commands: boundedArray(commandShape, BATCH_WRITES_MAX),
    session: v.optional(v.strictObject({ id: integer(1), number: integer(1) })),
  },
  members: {},
  snapshot: {},
  changeMembers: {
    assignments: boundedArray(
      v.strictObject({ ...assignmentFields, address: v.optional(addressShape) }),
      controlLimits.controlMembersMax.value,
    ),
  },
  transfer: { to: integer(1) },
  chunk: { name: key, offset: integer() },
})

/**
 * Checks the rules that span several fields of a write. Returns the problem, or undefined if there is none.
 */
function validateWrite(command: Command): string | undefined {
  if (command.kind !== 'write') return undefined
  const { puts } = command

  if (puts.length > 1 && new Set(puts.map((each) => each.key)).size < puts.length) return 'puts one key twice'
  if (puts.some((each) => each.value === null && each.lease !== undefined))
    return 'deletes a key with a lease'

  return commandSize(command) > VALUE_MAX ? `has more than ${VALUE_MAX} characters` : undefined
}

/** Returns the total number of characters in the keys and values of a write, or 0 for any other command. */
export function commandSize(command: Command): number {
  if (command.kind !== 'write') return 0
  const guarded = command.guards?.reduce((sum, each) => sum + each.key.length, 0) ?? 0
  return command.puts.reduce((sum, each) => sum + each.key.length + (each.value?.length ?? 0), guarded)
}

/** Validates a request. @throws Fault control/invalid */
export const checkRequest = (request: unknown): ControlRequest =>
  checked(request, requestShape) as ControlRequest

/** Validates a command. @throws Fault control/invalid */
export const checkCommand = (command: unknown): Command => checked(command, commandShape)

/** Validates a single put and wraps it in a write command. @throws Fault control/invalid */
export const checkPut = (fields: unknown): Command =>
  checkCommand({ kind: 'write', puts: [checked(fields, put)] })

function checked<T>(value: unknown, schema: Schema<T>): T {
  return parse(
    schema,
    value,
    (problem) => new Fault('control/invalid', `the request${problem.replace(/^\./, "'s ")}`),
  )
}

/** Returns an error reply if `items` exceed the count or size limit of one list response. */
export function checkListSize(items: readonly Item[]): ErrorReply | undefined {
  const size = items.reduce((sum, item) => sum + item.key.length + item.value.length, 0)
  if (items.length <= controlLimits.controlListMax.value && size <= controlLimits.controlListBytesMax.value)
    return undefined
  return errorReply('control/too-many', 'the list is too long for one response: use a longer prefix')
}
