/**
 * Builds from geth's responses the chain notification that Base's node would send for a block: its transactions,
 * receipts, state changes and reverts. It lacks `trie_data`, which only reth can produce.
 */
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import type { Hex } from '#base/lib/bytes.ts'
import { type BuiltBlock, toHex } from '#test/e2e/geth/devnet.ts'
import type { GethNode, Json } from '#test/e2e/geth/node.ts'

/** The ring buffers of EIP-4788 and EIP-2935, which system calls write. No trace shows those calls. */
const BEACON_ROOTS = '0x000f3df6d732807ef1319fb7b8bb8522d0beac02'
const BLOCK_HASHES = '0x0000f90827f1c53a10cb7a02335b175320002935'
const RING_SLOTS = 8_191
const TRACER = {
  tracer: 'prestateTracer',
  tracerConfig: { diffMode: true, disableCode: true },
  timeout: '1m',
}
/** The fields of geth's JSON that reth's own types lack. */
const POSITION = /^(block(Hash|Number|Timestamp)|transaction(Index|Hash)|logIndex|removed|from|gasPrice)$/

interface TracedAccount {
  readonly balance?: Hex
  readonly nonce?: number
  readonly codeHash?: Hex
  readonly storage?: Readonly<Record<Hex, Hex>>
}
type StateDiff = Readonly<Record<'pre' | 'post', Readonly<Record<string, TracedAccount>>>>

/** reth's `BundleAccount`. */
interface Written {
  info: Json
  readonly original_info: Json
  readonly storage: Record<Hex, { readonly previous_or_original_value: Hex; readonly present_value: Hex }>
  readonly status: 'Changed'
}

export type Notification = Awaited<ReturnType<typeof recordNotification>>

/** Returns the notification of a block that creates and deletes no contract. */
export async function recordNotification(node: GethNode, block: BuiltBlock) {
  const { transactions, ...header } = (await node.rpc('eth_getBlockByHash', block.hash, true)) as {
    transactions: Json[]
  }
  const body = { transactions: transactions.map(withoutPosition), ommers: [], withdrawals: [] }
  const recovered = { block: { header: { header }, body }, senders: transactions.map(({ from }) => from) }

  const receipts = ((await node.rpc('eth_getBlockReceipts', block.hash)) as Json[]).map(
    ({ type, status, cumulativeGasUsed, logs }) => {
      return { type, status, cumulativeGasUsed, logs: (logs as Json[]).map(withoutPosition) }
    },
  )

  const traces = (await node.rpc('debug_traceBlockByHash', block.hash, TRACER)) as { result: StateDiff }[]
  const state = merge([await systemWrites(node, block), ...traces.map(({ result }) => result)])
  const reverts = Object.entries(state).map(([address, account]) => [address, revertOf(account)])

  const outcome = { bundle: { state, contracts: {}, reverts: [reverts] }, receipts: [receipts] }
  return { Commit: { new: { blocks: { [block.number]: recovered }, execution_outcome: outcome } } }
}

function withoutPosition(json: Json): Json {
  return Object.fromEntries(Object.entries(json).filter(([field]) => !POSITION.test(field)))
}

async function systemWrites(node: GethNode, block: BuiltBlock): Promise<StateDiff> {
  const slotsOf = {
    [BEACON_ROOTS]: [block.timestamp % RING_SLOTS, (block.timestamp % RING_SLOTS) + RING_SLOTS],
    [BLOCK_HASHES]: [(block.number - 1) % RING_SLOTS],
  }
  const readAt = async (hash: Hex): Promise<StateDiff['pre']> => {
    const accounts = Object.entries(slotsOf).map(async ([address, slots]) => {
      const proof = (await node.rpc('eth_getProof', address, slots.map(toHex), hash)) as Json
      const storage = (proof['storageProof'] as Json[]).map(({ key, value }) => [key, value])
      return [address, { ...proof, nonce: Number(proof['nonce']), storage: Object.fromEntries(storage) }]
    })
    return Object.fromEntries(await Promise.all(accounts))
  }
  return { pre: await readAt(block.parentHash), post: await readAt(block.hash) }
}

/** Merges the diffs of consecutive transactions. `post` has only the changed fields, and both omit empty slots. */
function merge(diffs: readonly StateDiff[]): Record<string, Written> {
  const state: Record<string, Written> = {}
  for (const { pre, post } of diffs)
    for (const [address, after] of Object.entries(post)) {
      const before = pre[address] ?? {}
      const account = (state[address] ??= {
        info: {},
        original_info: infoOf(before),
        storage: {},
        status: 'Changed',
      })
      account.info = infoOf({ ...before, ...after })

      for (const key of Object.keys({ ...before.storage, ...after.storage }) as Hex[]) {
        const slot = toHex(BigInt(key))
        const valueIn = ({ storage }: TracedAccount): Hex => toHex(BigInt(storage?.[key] ?? 0))
        const original = account.storage[slot]?.previous_or_original_value ?? valueIn(before)
        account.storage[slot] = { previous_or_original_value: original, present_value: valueIn(after) }
      }
    }
  return state
}

function infoOf({ balance = '0x0', nonce = 0, codeHash = EMPTY_CODE_HASH }: TracedAccount): Json {
  return { balance, nonce, code_hash: codeHash, code: null }
}

/** Returns reth's `AccountRevert`. */
function revertOf({ original_info, storage }: Written): Json {
  const slots = Object.entries(storage).map(([slot, one]) => [slot, { Some: one.previous_or_original_value }])
  return {
    account: { RevertTo: original_info },
    storage: Object.fromEntries(slots),
    previous_status: 'Loaded',
    wipe_storage: false,
  }
}
