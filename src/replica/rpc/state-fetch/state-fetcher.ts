/**
 * Fetches missing state from a node, verifies its Merkle proofs, and writes it to the base state. It is used
 * if no complete replica is available to fetch from (state-peers.ts).
 *
 * The call that missed the state usually does not wait: it is forwarded to a master's node. A key that is
 * missed again is fetched in the background, so that later calls are served locally.
 *
 * A value is fetched at a block at which the store lacked its key, which proves that the key had not changed
 * since the base state. At a later block the key may have changed, and reads of older blocks would then get
 * the new value.
 */
import { fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { faultCode, messageOf } from '#base/lib/fault.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import type { Logger } from '#base/io/logger.ts'
import type { LabelledCounter } from '#base/io/meter.ts'
import type { BaseStore, FetchedValue, KeySource } from '#store/base-state/base.ts'
import type { MissingKey, MissingKeys } from './missing-keys.ts'
import { provenAccount } from './proven-keys.ts'
import { RecentMisses } from './recent-misses.ts'
import type { FetchCaller } from './state-need.ts'
import type { TraceFormat } from '#ethereum/chain/trace-format.ts'

/**
 * The limit on queued accounts. Above it the oldest are dropped, because the node may soon prune their block
 * anyway.
 */
const ACCOUNTS_MAX = 256
/** Concurrent fetches of missing accounts. */
const FETCHES_MAX = 8
/** geth's limit on the slots in one eth_getProof. */
const SLOTS_MAX = 1_024

export interface FetchOptions extends FetchCaller {
  /** Called if no node has responded, so that a retry may succeed. */
  readonly onUnavailable?: () => void
  /**
   * The format in which `trace_*` results are needed. A node with another format counts as lacking those
   * methods.
   */
  readonly traceFormat?: TraceFormat | undefined
  /**
   * Which of the master's budgets for requests to its node the call is charged to: `prefetch` if it runs in
   * the background, or `fetch`, the default, if a caller waits for it.
   */
  readonly cause?: 'prefetch' | 'fetch'
}

/** Calls a JSON-RPC method on a node. Resolves to undefined if no result is available. */
export type ExecutionClientRpc = (
  method: string,
  params: readonly unknown[],
  options?: FetchOptions,
) => Promise<unknown>

export interface StateFetcher {
  /**
   * Queues keys for fetching in the background, but only those that an earlier call has also missed. Keys
   * above the limit of the queue are dropped, until a later call reports them again.
   */
  enqueue(missing: MissingKeys): void
  /**
   * Fetches keys at once for a call that waits for them, using `request`. Resolves to false if some were not
   * stored.
   */
  fetch(missing: MissingKeys, request: ExecutionClientRpc): Promise<boolean>
  /**
   * Stores values that are already verified, or come from a complete replica. `first` is the hash of the
   * block that the base state belongs to. Returns false if the base state cannot be written.
   */
  store(first: MissingKeys['first'], found: readonly FetchedValue[], source?: KeySource): boolean
}

/** The missing keys of one account, which one eth_getProof fetches. */
interface AccountFetch extends Omit<MissingKeys, 'keys'> {
  readonly address: Hex
  readonly slots: Set<Hex>
  isAccountMissed: boolean
  isCodeMissed: boolean
}

/**
 * Creates a fetcher that requests state with eth_getProof and eth_getCode, and writes the verified values to
 * `base`.
 */
export function createStateFetcher({
  base,
  request,
  log,
  kept,
}: {
  readonly base: BaseStore
  readonly request: ExecutionClientRpc
  readonly log: Logger
  /** Counts the stored accounts and slots. */
  readonly kept: LabelledCounter<{ source: readonly KeySource[] }>
}): StateFetcher {
  /** Queued fetches by address. The newest request decides the block, because nodes prune old state. */
  const waiting = new Map<Hex, AccountFetch>()
  let running = 0
  const misses = new RecentMisses()
  /**
   * The requests for code that are in flight, by code hash. They are shared, because many contracts have the
   * same code.
   */
  const codes = new Map<Hex, Promise<FetchedValue | undefined>>()

  /** Logs a fault and returns false. Any other error is a bug, and is thrown again. */
  const failed = (error: unknown, address?: Hex): false => {
    if (faultCode(error) === undefined) throw error

    // Do not log a low disk, because callers could flood the log with it, and the status already reports it.
    if (faultCode(error) === 'store/disk-low') return false

    log.warn('cannot verify or store fetched state', { address, reason: messageOf(error) })
    return false
  }

  const store: StateFetcher['store'] = (first, found, source = 'node') => {
    try {
      base.insert(first, found, source)
    } catch (error) {
      return failed(error)
    }
    kept.add(found.filter(({ kind }) => kind !== 'code').length, { source })
    return true
  }

  /** Fetches an account's code. Resolves to undefined if the base state already has it, or the fetch fails. */
  const fetchUnknownCode = async (
    { first, block, address }: AccountFetch,
    codeHash: Hex,
    send: ExecutionClientRpc,
  ): Promise<FetchedValue | undefined> => {
    const reader = base.reader(first)
    const isKnown = reader.code(fromHex(codeHash)) !== undefined
    reader.release()
    if (isKnown) return undefined

    const pending =
      codes.get(codeHash) ??
      fetchCode(send, [address, { blockHash: block }], codeHash).finally(() => codes.delete(codeHash))
    codes.set(codeHash, pending)
    return pending
  }

  /** Fetches, verifies and stores the missing keys of one account. Resolves to false if that fails. */
  const fetch = async (wanted: AccountFetch, send: ExecutionClientRpc): Promise<boolean> => {
    const { first, block, stateRoot, address, slots, isAccountMissed, isCodeMissed } = wanted
    const slotList = [...slots]

    try {
      const proof = await send('eth_getProof', [address, slotList, { blockHash: block }])
      if (proof === undefined) return false

      const { found, codeHash } = provenAccount(proof, { stateRoot, address, slots: slotList })
      const needsCode = codeHash !== undefined && (isAccountMissed || isCodeMissed)
      const code = needsCode ? await fetchUnknownCode(wanted, codeHash, send) : undefined

      // Store the account itself only if it was missing. Otherwise a block may have changed it since the base
      // state.
      const missed = found.filter(({ kind }) => kind !== 'account' || isAccountMissed)
      return store(first, code ? [...missed, code] : missed)
    } catch (error) {
      return failed(error, address)
    }
  }

  /** Starts queued fetches, up to the limit on concurrent ones. */
  const next = (): void => {
    while (running < FETCHES_MAX) {
      const [wanted] = waiting.values()
      if (wanted === undefined) return

      waiting.delete(wanted.address)
      running++
      void fetch(wanted, (method, params) =>
        request(method, params, { callerKey: wanted.callerKey, cause: 'prefetch' }),
      ).finally(() => {
        running--
        next()
      })
    }
  }

  return {
    store,
    async fetch({ keys, ...target }, send) {
      // Fetch in chunks, so that no account exceeds the slot limit.
      for (let at = 0; at < keys.length; at += SLOTS_MAX) {
        const accounts = new Map<Hex, AccountFetch>()
        addTo(accounts, { ...target, keys: keys.slice(at, at + SLOTS_MAX) })

        const remaining = [...accounts.values()]
        while (remaining.length > 0) {
          const fetches = remaining.splice(0, FETCHES_MAX).map((wanted) => fetch(wanted, send))
          const results = await Promise.all(fetches)
          if (results.includes(false)) return false
        }
      }
      return true
    },
    enqueue(missing) {
      addTo(waiting, { ...missing, keys: missing.keys.filter((key) => misses.isRepeated(nameOf(key))) })
      next()
      while (waiting.size > ACCOUNTS_MAX) waiting.delete(waiting.keys().next().value as Hex)
    },
  }
}

/** Returns a string that identifies a key. */
function nameOf(key: MissingKey): string {
  return key.kind === 'slot' ? key.address + key.slot : key.address + key.kind
}

/** Adds keys to the fetches of their accounts. An account's earlier fetch is replaced if it is for another block. */
function addTo(all: Map<Hex, AccountFetch>, { keys, ...target }: MissingKeys): void {
  for (const key of keys) {
    const { address } = key
    let wanted = all.get(address)
    if (wanted?.block !== target.block) {
      wanted = { ...target, address, slots: new Set(), isAccountMissed: false, isCodeMissed: false }
      all.set(address, wanted)
    }

    if (key.kind === 'code') wanted.isCodeMissed = true
    if (key.kind === 'account') wanted.isAccountMissed = true
    if (key.kind === 'slot' && wanted.slots.size < SLOTS_MAX) wanted.slots.add(key.slot)
  }
}

/** Requests code with eth_getCode. Resolves to undefined unless the result has the expected hash. */
async function fetchCode(
  request: ExecutionClientRpc,
  params: readonly unknown[],
  codeHash: Hex,
): Promise<FetchedValue | undefined> {
  const text = await request('eth_getCode', params)
  if (typeof text !== 'string' || !/^0x([0-9a-f]{2})*$/.test(text)) return undefined

  const code = fromHex(text)
  const hash = keccak256(code)
  return toHex(hash) === codeHash ? { kind: 'code', hash, code } : undefined
}
