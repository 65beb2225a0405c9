/**
 * Executes the blocks of one official test as a master does: on flat state with a trie, and from Byzantium on also on a
 * witness. Both must reject an invalid block, and give a valid block its header's roots and the same delta.
 */
import { isDeepStrictEqual } from 'node:util'
import '#test/support/wasm.ts'
import { blockFromRlp } from '#ethereum/chain/block/block-rlp.ts'
import { compareField, type Difference } from '#ethereum/chain/block/difference.ts'
import { type Block, refOf } from '#ethereum/chain/block/frame.ts'
import { decodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { makeDelta } from '#ethereum/chain/delta/delta-builder.ts'
import type { Delta } from '#ethereum/chain/delta/delta.ts'
import { type ChainConfig, isActive, type Rules } from '#ethereum/chain/fork/rules.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { headerDifference } from '#ethereum/chain/header/header-rules.ts'
import { recoverSender } from '#ethereum/chain/transaction/sender.ts'
import { NO_ROWS, stagedRows, updateStateTrie } from '#ethereum/chain/trie/state-trie.ts'
import { checkBlock } from '#ethereum/evm/block/check-block.ts'
import { deriveBlock } from '#ethereum/evm/block/derive-block.ts'
import { MapState } from '#ethereum/evm/testing/map-state.ts'
import { fullWitness } from '#ethereum/evm/testing/witness.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintTo, fromHex, toHex } from '#base/lib/bytes.ts'
import { faultCode, messageOf } from '#base/lib/fault.ts'
import { configOf, type Fixture } from './fixtures.ts'

interface ProvenBlock {
  readonly header: Header
  readonly delta: Delta
  readonly deltaHash?: Uint8Array
}

/** The result of one way of proving a block: the block, or the reason for rejecting it. */
type Outcome = ProvenBlock | string

/**
 * Runs a test, and returns why it fails, or undefined if it passes.
 *
 * @throws Error if the network or the genesis cannot be used, or on a bug in Drover
 */
export function failureOf(fixture: Fixture): string | undefined {
  const tree = new BlockTree(configOf(fixture), genesisOf(fixture))
  // This is reported last, so that a known failure cannot hide the rejection of a later block.
  let accepted: string | undefined
  for (const [i, { rlp, expectException }] of fixture.blocks.entries()) {
    const outcomes = tree.prove(rlp)
    const reasons = outcomes.filter((outcome) => typeof outcome === 'string')
    const [proven, other] = outcomes.filter((outcome) => typeof outcome !== 'string')
    if (expectException) {
      if (proven !== undefined) accepted ??= `accepted the invalid block ${i}: ${expectException}`
      continue
    }
    if (proven === undefined || reasons.length > 0)
      return `rejected the valid block ${i}: ${reasons.join('; ')}`
    if (other !== undefined && !isDeepStrictEqual(other.deltaHash, proven.deltaHash))
      return `block ${i} has another delta on a witness`
    tree.add(proven)
  }
  return tree.has(fixture.lastblockhash) ? accepted : 'the last block was not reached'
}

/** The proven blocks of a test, which may have side chains, with the state of the chain that was used last. */
class BlockTree {
  readonly #config: ChainConfig
  /** The chain from the genesis to each block, by the block's hash. */
  readonly #chains = new Map<string, readonly ProvenBlock[]>()
  #state = emptyState()

  constructor(config: ChainConfig, genesis: ProvenBlock) {
    this.#config = config
    this.add(genesis)
  }

  add(block: ProvenBlock): void {
    this.#chains.set(block.header.hash, [...(this.#chains.get(block.header.parentHash) ?? []), block])
  }

  has(hash: string): boolean {
    return this.#chains.has(hash)
  }

  /** Returns an outcome for each way of proving the block, or a single one if it is rejected before execution. */
  prove(rlp: string): readonly Outcome[] {
    try {
      const decoded = blockFromRlp(decodeRlp(fromHex(rlp)))
      const { header, transactions } = decoded
      const chain = this.#chains.get(header.parentHash) ?? []
      const parent = chain.at(-1)?.header
      if (parent === undefined) return ['unknown parent']
      const rules = this.#config.rulesAt(header.number, header.timestamp)
      const senders = transactions.map((transaction) => recoverSender(transaction, rules.fork))
      if (!senders.every((sender) => sender !== undefined)) return ['invalid signature']
      const difference = headerDifference(header, parent, rules)
      if (difference !== undefined) return [describe('header', difference)]
      this.#moveTo(chain)
      const block = { ...decoded, senders }
      const local = this.#proveOnTrie(block, rules, parent)
      // Before Byzantium receipts hold state roots, which need the whole trie.
      return isActive(rules, 'byzantium') ? [local, this.#proveOnWitness(block, rules, parent)] : [local]
    } catch (error) {
      if (faultCode(error)?.startsWith('chain/') !== true) throw error
      return [messageOf(error)]
    }
  }

  #moveTo(chain: readonly ProvenBlock[]): void {
    if (this.#state.headers.some((header, i) => header !== chain[i]?.header)) this.#state = emptyState()
    const { view, trie, headers } = this.#state
    for (const { header, delta } of chain.slice(headers.length)) {
      view.applyDelta(delta)
      view.hashes.set(header.number, header.hash)
      headers.push(header)
      if (toHex(updateStateTrie(trie, delta)) !== toHex(header.stateRoot))
        throw new Error(`the state at block ${header.number} does not match its root`)
    }
  }

  #proveOnTrie(block: Block, rules: Rules, parent: Header): Outcome {
    const { view, trie } = this.#state
    const checked = checkBlock(block, rules, { parent: refOf(parent), view, trie })
    if (checked.kind === 'different') return describe('trie', checked.difference)
    const root = updateStateTrie(stagedRows(trie), checked.delta)
    const difference = compareField('stateRoot', toHex(block.header.stateRoot), toHex(root))
    return difference ? describe('trie', difference) : { ...checked, header: block.header }
  }

  #proveOnWitness(block: Block, rules: Rules, parent: Header): Outcome {
    const headers = this.#state.headers.slice(-256).map(({ rlp }) => rlp)
    const derived = deriveBlock(block, rules, { ...fullWitness(parent, this.#state.view), headers })
    return 'frame' in derived
      ? { ...derived.frame, header: block.header }
      : describe('witness', derived.difference)
  }
}

function emptyState() {
  return { view: new MapState(), trie: stagedRows(NO_ROWS), headers: [] as Header[] }
}

function genesisOf({ pre, genesisRLP }: Fixture): ProvenBlock {
  const entries = Object.entries(pre).map(([address, account]) => {
    const code = fromHex(account.code)
    return { ...account, address: fromHex(address), code, hash: keccak256(code) }
  })
  const accounts = entries.map(({ address, nonce, balance, hash }) => ({
    address,
    after: { nonce: BigInt(nonce), balance: BigInt(balance), codeHash: hash },
  }))
  const slots = entries.flatMap(({ address, storage }) =>
    Object.entries(storage).map(([key, value]) => ({ address, key: word(key), value: word(value) })),
  )
  const codes = new Map(entries.map(({ hash, code }) => [toHex(hash), { hash, code }]))
  return {
    header: blockFromRlp(decodeRlp(fromHex(genesisRLP))).header,
    delta: makeDelta({
      accounts,
      slots,
      cleared: [],
      codes: [...codes.values()].filter(({ code }) => code.length > 0),
    }),
  }
}

function word(hex: string): Uint8Array {
  return bigintTo(hex === '0x' ? 0n : BigInt(hex), 32)
}

function describe(stage: string, { field, expected, computed }: Difference): string {
  return `${stage}: ${field}: expected ${expected}, computed ${computed}`
}
