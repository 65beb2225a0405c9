/**
 * Supplies the trie nodes and the code that the comparison of a block's trie with its parent's needs
 * (diff-states.ts), with `eth_getProof` and `eth_getCode`. Both calls need *plain* keys, which are addresses
 * and storage keys before hashing, whereas a trie has only their hashes. *Hints* are plain keys from the
 * node's other responses, such as a trace of the block.
 *
 * The proof of any key below a trie node includes that trie node. For each missing one, this source therefore
 * tries in turn:
 *
 * 1. the *likely* keys below it, which the block has probably changed, all at once;
 * 2. one key below it from those that recent blocks changed, or from the usual keys of system contracts;
 * 3. one key below it from further hints, which are fetched as needed;
 * 4. the fallback, snap/1 on the node's P2P port, which needs no keys.
 *
 * A key of the second or third kind costs a proof only if it lies in a subtree that differs.
 */
import type { AccountDiff, SlotDiff } from '#ethereum/chain/delta/state-diff.ts'
import { KeySet, type StateKeys } from '#ethereum/chain/proof/state-keys.ts'
import { fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchCodes, fetchProofs } from '#master/client/fetch-proofs.ts'
import type { BlockWithParent } from './change-source.ts'
import {
  describeNode,
  incomplete,
  type MissingCode,
  type MissingNode,
  type NodeSource,
  pathOf,
  type Received,
} from './diff-states.ts'
import { fetchFurtherKeys, fetchLikelyKeys } from './fetch-hints.ts'
import { KeyIndex } from './key-index.ts'
import type { TimeSlices } from '#base/io/time-slices.ts'

/**
 * Accounts per batch of proofs. Eight blocks are fetched at once, each with proofs from before and after it.
 * That makes 8 × 2 × 48 = 768 calls, and the master can queue 1,024 for the node.
 */
const PROOF_BATCH_ACCOUNTS = 48
/**
 * Recent keys are kept in a newer and an older set, each of up to this many. When the newer one is full, it
 * replaces the older one.
 */
const RECENT_KEYS_MAX = 16_384
/**
 * The keys that system contracts usually have. Chains put their precompiles and system contracts at low
 * addresses, or at low offsets from 0x42…00 (the OP Stack's fee vaults). The fixed variables of a contract
 * are in its first slots.
 */
const SYSTEM_RANGES = [
  { prefix: '', digits: 40, count: 0x1100 },
  { prefix: '42', digits: 40, count: 0x100 },
  { prefix: '', digits: 64, count: 0x400 },
] as const
const ADDRESS_CHARACTERS = 42

/**
 * Plain keys that may lie below a missing trie node: addresses, and storage keys that are tried for any
 * account.
 */
class Candidates {
  readonly addresses = new KeyIndex()
  readonly slots = new KeyIndex()

  add(key: Hex, hash?: Hex): void {
    const index = key.length === ADDRESS_CHARACTERS ? this.addresses : this.slots
    index.add(key, hash)
  }
}

/** The candidates that do not depend on the block: the keys of recent blocks, and those of system contracts. */
export class KnownKeys {
  #recent = new Candidates()
  #older = new Candidates()
  #system: Candidates | undefined

  remember(key: Hex, hash: Hex): void {
    if (this.#recent.addresses.size + this.#recent.slots.size >= RECENT_KEYS_MAX) {
      this.#older = this.#recent
      this.#recent = new Candidates()
    }
    this.#recent.add(key, hash)
  }

  /** Returns the candidates, the most probable first. */
  all(): Candidates[] {
    if (this.#system === undefined) {
      this.#system = new Candidates()
      for (const { prefix, digits, count } of SYSTEM_RANGES)
        for (let i = 0; i < count; i++)
          this.#system.add(`0x${prefix}${i.toString(16).padStart(digits - prefix.length, '0')}`)
    }
    return [this.#recent, this.#older, this.#system]
  }
}

interface HintDeps {
  readonly client: ExecutionClient
  readonly known: KnownKeys
  readonly fallback: NodeSource
  readonly slices: TimeSlices
}

/** The source for one block. Its methods throw Fault master/changes-incomplete and the errors of the node. */
export class HintedNodes implements NodeSource {
  readonly #block: BlockWithParent
  readonly #deps: HintDeps

  /** The addresses that the block has probably changed. */
  readonly #likely = new KeyIndex()
  /** The slots that it has probably changed, by the hash of their account's address. */
  readonly #likelySlots = new Map<Hex, KeyIndex>()
  /** Whether the node has traced the block. Undefined until the likely keys have been fetched. */
  #isTraced: boolean | undefined

  /** The keys from the lists of further hints that have been fetched so far. */
  readonly #further = new Candidates()
  readonly #furtherLists: ReturnType<typeof fetchFurtherKeys>
  /** All keys other than the likely ones, in the order in which they are searched. */
  readonly #candidates: readonly Candidates[]

  constructor(block: BlockWithParent, deps: HintDeps) {
    this.#block = block
    this.#deps = deps
    this.#furtherLists = fetchFurtherKeys(deps.client, block)
    this.#candidates = [this.#further, ...deps.known.all()]
  }

  async nodes(missing: readonly MissingNode[], received: Received): Promise<void> {
    const { slices, fallback } = this.#deps
    await this.#loadLikelyKeys()

    // Find keys below each missing trie node, and fetch their proofs.
    const keys = { before: new KeySet(), after: new KeySet() }
    let keyless: MissingNode | undefined
    for (const node of missing) {
      if (slices.isOver()) await slices.pause()
      if (!(await this.#addKeysBelow(node, keys[node.side]))) keyless ??= node
    }
    await Promise.all([
      this.#prove(keys.before, this.#block.parent.hash, received),
      this.#prove(keys.after, this.#block.header.hash, received),
    ])

    // Leave the trie nodes that are still missing to the fallback.
    const lacking = received.lacking(missing)
    if (lacking[0] === undefined) return
    const cause = this.#isTraced ? '' : ', because the node did not trace the block (debug_traceBlockByHash)'
    const problem =
      keyless === undefined
        ? `the node's proofs lack ${describeNode(lacking[0])}`
        : `no hint names a key below ${describeNode(keyless)}${cause}`
    await explained(fallback.nodes(lacking, received), problem)
  }

  async codes(missing: readonly MissingCode[], received: Received): Promise<void> {
    const { client, fallback } = this.#deps
    await this.#loadLikelyKeys()

    const addresses: Hex[] = []
    for (const { owner } of missing) {
      const address = await this.#search(() => this.#addressOf(toHex(owner)))
      if (address !== undefined) addresses.push(address)
    }
    await received.add(await fetchCodes(client, addresses, this.#block.header.hash))

    const lacking = received.lacking(missing)
    if (lacking[0] === undefined) return
    const problem = `eth_getCode did not yield the code of the account with hash ${toHex(lacking[0].owner)}`
    await explained(fallback.codes(lacking, received), problem)
  }

  /** Adds the plain keys to the changes, as far as any hint names them, and remembers them for later blocks. */
  async withPlainKeys(accounts: readonly AccountDiff[]): Promise<AccountDiff[]> {
    const { known, slices } = this.#deps

    // Load the likely keys here too, because `nodes` is never called if the cache has every trie node.
    await this.#loadLikelyKeys()

    /** Remembers a key that was found, and returns it as bytes. */
    const plain = (key: Hex | undefined, hash: Hex): Uint8Array | undefined => {
      if (key !== undefined) known.remember(key, hash)
      return key && fromHex(key)
    }

    const named: AccountDiff[] = []
    for (const account of accounts) {
      const owner = toHex(account.hash)
      const slots: SlotDiff[] = []
      for (const slot of account.slots) {
        if (slices.isOver()) await slices.pause()
        const hash = toHex(slot.hash)
        const key = await this.#search(() => this.#slotOf(owner, hash))
        slots.push({ ...slot, key: plain(key, hash) })
      }

      const address = await this.#search(() => this.#addressOf(owner))
      named.push({ ...account, address: plain(address, owner), slots })
    }
    return named
  }

  async #loadLikelyKeys(): Promise<void> {
    if (this.#isTraced !== undefined) return

    const { client, slices } = this.#deps
    const { keys, isTraced } = await fetchLikelyKeys(client, this.#block)
    this.#isTraced = isTraced

    for (const [address, slots] of keys) {
      if (slices.isOver()) await slices.pause()
      const index = new KeyIndex()
      this.#likelySlots.set(this.#likely.add(address), index)
      for (const slot of slots) {
        if (slices.isOver()) await slices.pause()
        index.add(slot)
      }
    }
  }

  /** Adds keys whose proofs include the trie node. Returns false if none is known. */
  async #addKeysBelow(node: MissingNode, keys: KeySet): Promise<boolean> {
    const path = pathOf(node)

    // In the state trie, prove all likely accounts below the node together with their slots, or else one
    // candidate.
    if (node.owner === undefined) {
      const likely = [...this.#likely.below(path)]
      for (const [hash, address] of likely) keys.add(address, this.#likelySlotsBelow(hash, '0x'))
      if (likely.length > 0) return true

      const address = await this.#candidateBelow('addresses', path)
      if (address !== undefined) keys.add(address)
      return address !== undefined
    }

    // In a storage trie, the account's address is needed as well.
    const owner = toHex(node.owner)
    const address = await this.#search(() => this.#addressOf(owner))
    if (address === undefined) return false

    const slots = this.#likelySlotsBelow(owner, path)
    if (slots.length === 0) {
      const candidate = await this.#candidateBelow('slots', path)
      if (candidate === undefined) return false
      slots.push(candidate)
    }
    keys.add(address, slots)
    return true
  }

  #likelySlotsBelow(owner: Hex, path: string): Hex[] {
    return Array.from(this.#likelySlots.get(owner)?.below(path) ?? [], ([, slot]) => slot)
  }

  #addressOf(hash: Hex): Hex | undefined {
    return this.#likely.get(hash) ?? this.#firstCandidate(({ addresses }) => addresses.get(hash))
  }

  #slotOf(owner: Hex, hash: Hex): Hex | undefined {
    return this.#likelySlots.get(owner)?.get(hash) ?? this.#firstCandidate(({ slots }) => slots.get(hash))
  }

  /** Returns one key whose hash starts with `path`, and fetches further hints if necessary. */
  #candidateBelow(kind: 'addresses' | 'slots', path: string): Promise<Hex | undefined> {
    return this.#search(() =>
      this.#firstCandidate((candidates) => candidates[kind].below(path).next().value?.[1]),
    )
  }

  #firstCandidate(find: (candidates: Candidates) => Hex | undefined): Hex | undefined {
    for (const candidates of this.#candidates) {
      const key = find(candidates)
      if (key !== undefined) return key
    }
    return undefined
  }

  /** Fetches further hints until `find` succeeds or none are left. */
  async #search(find: () => Hex | undefined): Promise<Hex | undefined> {
    const { slices } = this.#deps
    for (;;) {
      const key = find()
      if (key !== undefined) return key

      if (slices.isOver()) await slices.pause()
      const { value: list } = await this.#furtherLists.next()
      if (list === undefined) return undefined
      for (const further of list) {
        if (slices.isOver()) await slices.pause()
        this.#further.add(further)
      }
    }
  }

  /** Fetches the proofs of keys at a block in batches, and adds their trie nodes to `received`. */
  async #prove(keys: StateKeys, at: BlockWithParent['header']['hash'], received: Received): Promise<void> {
    const all = [...keys]
    for (let from = 0; from < all.length; from += PROOF_BATCH_ACCOUNTS) {
      const batch = new Map(all.slice(from, from + PROOF_BATCH_ACCOUNTS))
      await received.add((await fetchProofs(this.#deps.client, batch, at)).nodes)
    }
  }
}

/**
 * Awaits the fallback. If the P2P connection to the node fails, the error also includes `problem`, which is
 * why the fallback was needed.
 */
async function explained(fallback: Promise<void>, problem: string): Promise<void> {
  try {
    await fallback
  } catch (error) {
    if (!(error instanceof Fault) || !error.code.startsWith('peer/')) throw error
    throw incomplete(`${problem}, and ${error.message}`)
  }
}
