/** viem 2 actions for Drover's state changes (docs/develop/state-changes.md): `client.extend(stateChangeActions)`. */
import type { Address, Client, Hash, Hex } from 'viem'

export interface StateFilter {
  /** Default: every account. */
  readonly address?: Address | readonly Address[]
  /** Default: every slot. `[]` selects accounts only. */
  readonly slots?: readonly Hex[]
}

export interface Account {
  readonly nonce: number
  readonly balance: bigint
  readonly codeHash: Hash
}

/**
 * What turns the state of the previous event into that of this block. Keys are in lower case. Those that the cluster
 * knows only by their Keccak-256 hashes are in the fields that begin with `hashed`, unless the filter names them.
 */
export interface StateChange {
  readonly number: bigint
  readonly hash: Hash
  readonly parentHash: Hash
  /** If true, the block is the common ancestor of the old branch and the new one, which follows. */
  readonly reorg: boolean
  /** A deleted account is null. */
  readonly accounts: Readonly<Record<Address, Account | null>>
  /** Keys and values have 32 bytes, and a deleted slot is zero. */
  readonly storage: Readonly<Record<Address, Readonly<Record<Hex, Hex>>>>
  /** Accounts that have lost all their slots. */
  readonly clearedStorage: readonly Address[]
  /** Accounts whose cleared storage a reorg has restored. Read their slots again, at this block. */
  readonly invalidatedStorage: readonly Address[]
  readonly hashedAccounts: Readonly<Record<Hash, Account | null>>
  readonly hashedStorage: Readonly<Record<Hash, Readonly<Record<Hash, Hex>>>>
  readonly hashedClearedStorage: readonly Hash[]
  readonly hashedInvalidatedStorage: readonly Hash[]
}

type Block = bigint | 'latest' | 'safe' | 'finalized'

export interface GetStateChangesParameters extends StateFilter {
  /** The first block of the first page. Default: `latest`. */
  readonly fromBlock?: Block
  /** Default: `latest`. With `finalized`, the pages have no reorgs. */
  readonly toBlock?: Block
  /** The cursor of the previous page, or of an event. */
  readonly cursor?: string | undefined
  /** The most events in the page. */
  readonly limit?: number
}

export interface StatePage {
  readonly changes: readonly StateChange[]
  readonly cursor: string
  readonly more: boolean
}

export interface WatchStateChangesParameters extends StateFilter {
  /** Starts after this page or event. By default, the first event is an empty one for the head. */
  readonly cursor?: string | undefined
  /** Save `cursor` with your copy of the state, to continue after a restart. */
  readonly onChange: (change: StateChange, cursor: string) => void
  /** Called with true when events wait for the replicas, so your copy may be stale, and with false once it is at the head. */
  readonly onWaiting?: (isWaiting: boolean) => void
  /** The subscription has ended, unless the error is a `GapError` of the `drover` transport (viem.ts). */
  readonly onError: (error: Error) => void
}

export type StateChangeActions = {
  /** Reads one page of `drover_getStateChanges`. */
  getStateChanges(parameters: GetStateChangesParameters): Promise<StatePage>
  /** Subscribes over a WebSocket transport, and resolves with the function that unsubscribes. */
  watchStateChanges(parameters: WatchStateChangesParameters): Promise<() => void>
}

/** Creates the actions for a client whose transport leads to a gateway. */
export function stateChangeActions({ request, transport }: Client): StateChangeActions {
  return {
    async getStateChanges({ cursor = null, limit, fromBlock, toBlock, address, slots }) {
      const filter = { address, slots, fromBlock: toRpc(fromBlock), toBlock: toRpc(toBlock) }
      const call = { method: 'drover_getStateChanges', params: [filter, cursor, toRpc(limit) ?? null] }
      const page = (await request(call as never)) as Omit<StatePage, 'changes'> & { changes: RpcChange[] }
      return { ...page, changes: page.changes.map(formatChange) }
    },
    async watchStateChanges({ cursor = true, address, slots, onChange, onWaiting, onError }) {
      if (transport.type !== 'webSocket') throw new TypeError('watchStateChanges needs a WebSocket transport')
      let isEnded = false
      const end = (error: Error): void => {
        if (isEnded) return
        isEnded = error.name !== 'GapError'
        onError(error)
      }
      const subscribed = transport['subscribe']({
        params: ['stateChanges', { address, slots, cursor, ...(onWaiting && { waiting: true }) }],
        onData({ result, cursor, error }: Notification) {
          // After a disconnect, viem's own transport repeats the call, which would skip or repeat events.
          if (isEnded) unwatch()
          else if (error !== undefined) end(new Error(error.message, { cause: error }))
          else if ('waiting' in result) onWaiting?.(result.waiting)
          else onChange(formatChange(result), cursor)
        },
        onError: end,
      })
      const unwatch = (): void => {
        isEnded = true
        subscribed.then(({ unsubscribe }: { unsubscribe(): unknown }) => unsubscribe()).catch(() => {})
      }
      await subscribed
      return unwatch
    },
  }
}

type Notification = { result: RpcChange | { waiting: boolean }; cursor: string; error?: { message: string } }
type RpcAccounts = Record<Hex, { nonce: Hex; balance: Hex; codeHash: Hash } | null>
type RpcChange = Pick<StateChange, 'hash' | 'parentHash' | 'reorg' | 'storage'> & {
  number: Hex
  accounts: RpcAccounts
  hashedAccounts?: RpcAccounts
}

function formatChange({ number, accounts, hashedAccounts = {}, ...rest }: RpcChange): StateChange {
  return {
    clearedStorage: [],
    invalidatedStorage: [],
    hashedStorage: {},
    hashedClearedStorage: [],
    hashedInvalidatedStorage: [],
    ...rest,
    number: BigInt(number),
    accounts: formatAccounts(accounts),
    hashedAccounts: formatAccounts(hashedAccounts),
  }
}

function formatAccounts(accounts: RpcAccounts): Record<Hex, Account | null> {
  const entries = Object.entries(accounts).map(([key, account]) => [
    key,
    account && { ...account, nonce: Number(account.nonce), balance: BigInt(account.balance) },
  ])
  return Object.fromEntries(entries)
}

function toRpc(value: Block | number | undefined): string | undefined {
  return value === undefined || typeof value === 'string' ? value : `0x${value.toString(16)}`
}
