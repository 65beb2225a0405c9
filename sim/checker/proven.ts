/**
 * Checker for P2 (proven). If a store maintains a state trie, its root must equal the state root in the block
 * header, which the block builder computes from the reference model's full state. This holds after every
 * commit and for every retained block, including non-canonical ones. Merkle proofs against that root must
 * yield the model's values.
 */
import { rlpOf } from '#ethereum/chain/codec/rlp-fields.ts'
import { decodeRlp, encodeRlp, type RlpItem } from '#ethereum/chain/codec/rlp.ts'
import { EMPTY_TRIE_ROOT } from '#ethereum/chain/trie/trie-root.ts'
import { readLeaf } from '#ethereum/chain/trie/testing/read-proof.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintTo, equalBytes, fromHex, toHex, trimZeros } from '#base/lib/bytes.ts'
import { messageOf } from '#base/lib/fault.ts'
import type { BuiltBlock } from '#sim/client/block-builder.ts'
import { contractAddress, sender, SENDERS } from '#sim/client/genesis.ts'
import { slotOf } from '#sim/client/model.ts'
import { withAlteredByte } from '#sim/client/offer.ts'
import { noCompression } from '#sim/storage/no-compression.ts'
import type { Query } from '#sim/user/exchange.ts'
import { openStore } from '#store/open-store.ts'
import type { StoreView } from '#store/store-view.ts'
import type { Checker, CheckerDeps } from './checker.ts'
import { resolveSelector } from '#sim/expected/state-query.ts'

const SLOTS_MAX = 6

export function createProvenChecker({ world, consensus, cluster }: CheckerDeps): Checker {
  const fail = (what: string): void => world.violate('P2', what)
  let hasLied = false
  /** A lie outlasts the interval between two samples, and may then stay in a master's history cache. */
  const noteLies = (): void => {
    hasLied ||= cluster.clients.some(({ client }) => client.offer?.lie === 'nodes')
  }
  return {
    onCommit(replica, storeView) {
      const { head } = storeView.heads
      const root = storeView.proofsAt(head.number)?.stateRoot()
      const block = consensus.block(head.hash)
      if (root !== undefined && block !== undefined && !equalBytes(root, block.header.stateRoot))
        fail(`the trie of ${replica} at block ${head.number} has root ${toHex(root)}`)
    },
    onSample: noteLies,
    onResponse({ exchange, items, block }) {
      noteLies()
      for (const [i, query] of exchange.queries.entries()) {
        const item = items[i]
        if (query.kind !== 'proof' || item === undefined || 'error' in item) continue
        const { selector } = query
        const at =
          typeof selector === 'object' ? consensus.block(selector.hash) : resolveSelector(selector, block)
        if (at === undefined) continue
        const check = (proof: Proof) => failureOf(() => resultDifference(query, proof, at))
        const difference = check(item.result as Proof)
        // Forwarded responses are not verified, so a node's lie may arrive, but no other damage.
        const isClientsLie = () =>
          hasLied && exchange.isForwarded && check(withoutLie(item.result as Proof)) === undefined
        if (difference !== undefined && !isClientsLie())
          fail(
            `${exchange.user} received an invalid proof at block ${at.number} for ${JSON.stringify(query)}: ${difference}`,
          )
      }
    },
    onEnd() {
      for (const { process, disk, trie } of cluster.replicas) {
        if (!trie) continue
        const storeView = openStore(disk.kv, { compress: noCompression }).view()
        const difference = historyDifference(storeView, consensus.canonical().head)
        storeView.release()
        if (difference !== undefined) fail(`${process.name}: ${difference}`)
      }
    },
  }
}

/**
 * Verifies the state root and proofs of every block whose state is retained, and describes the first failure.
 */
function historyDifference(storeView: StoreView, head: BuiltBlock): string | undefined {
  for (
    let at: BuiltBlock | undefined = head;
    at !== undefined && at.number >= storeView.historyFrom;
    at = at.parent
  ) {
    const block = at
    const difference = failureOf(() => stateDifference(storeView, block))
    if (difference !== undefined) return `at block ${at.number}: ${difference}`
  }
  return undefined
}

function stateDifference(storeView: StoreView, block: BuiltBlock): string | undefined {
  const proofs = storeView.proofsAt(block.number)
  if (proofs === undefined) return 'the store has no trie'
  const { stateRoot } = block.header
  if (!equalBytes(proofs.stateRoot(), stateRoot)) return `the root is ${toHex(proofs.stateRoot())}`
  for (let i = 0; i < SENDERS; i++) {
    const who = sender(i)
    const difference = accountDifference(stateRoot, who, proofs.account(who), block)
    if (difference !== undefined) return difference
  }
  const storageRoot = storageRootIn(
    readLeaf(stateRoot, keccak256(contractAddress), proofs.account(contractAddress)),
  )
  for (let slot = 1; slot <= SLOTS_MAX; slot++) {
    const difference = slotDifference(storageRoot, slot, proofs.slot(contractAddress, slotOf(slot)), block)
    if (difference !== undefined) return difference
  }
  return undefined
}

/** The result of eth_getProof. */
interface Proof {
  readonly accountProof: readonly string[]
  readonly storageHash: string
  readonly storageProof: readonly { readonly proof: readonly string[] }[]
}

/** Reverses the lie `nodes`. */
function withoutLie({ accountProof, storageHash, storageProof }: Proof): Proof {
  const restore = (nodes: readonly string[]): string[] =>
    nodes.map((node) => toHex(withAlteredByte(fromHex(node))))
  return {
    accountProof: restore(accountProof),
    storageHash,
    storageProof: storageProof.map(({ proof }) => ({ proof: restore(proof) })),
  }
}

function resultDifference(
  { address, slot }: Extract<Query, { kind: 'proof' }>,
  { accountProof, storageHash, storageProof }: Proof,
  block: BuiltBlock,
): string | undefined {
  const { stateRoot } = block.header
  const nodes = accountProof.map((node) => fromHex(node))
  if (slot === undefined) return accountDifference(stateRoot, fromHex(address), nodes, block)
  const storageRoot = storageRootIn(readLeaf(stateRoot, keccak256(fromHex(address)), nodes))
  if (block.model.code !== undefined && toHex(storageRoot) !== storageHash)
    return `storageHash is ${storageHash}`
  const proof = (storageProof[0]?.proof ?? []).map((node) => fromHex(node))
  return slotDifference(storageRoot, slot, proof, block)
}

function accountDifference(
  root: Uint8Array,
  who: Uint8Array,
  proof: readonly Uint8Array[],
  { model }: BuiltBlock,
): string | undefined {
  const leaf = readLeaf(root, keccak256(who), proof)
  const address = toHex(who)
  if (leaf === undefined) return `the proof shows that account ${address} does not exist`
  const [nonce, balance] = decodeRlp(leaf) as readonly RlpItem[]
  const expected = [rlpOf(model.nonces.get(address) ?? 0), rlpOf(model.balances.get(address) ?? 0n)]
  return equalBytes(encodeRlp([nonce as RlpItem, balance as RlpItem]), encodeRlp(expected))
    ? undefined
    : `the proof shows a wrong nonce or balance for ${address}`
}

function slotDifference(
  root: Uint8Array,
  slot: number,
  proof: readonly Uint8Array[],
  { model }: BuiltBlock,
): string | undefined {
  const expected = trimZeros(bigintTo(model.slots.get(slot) ?? 0n, 32))
  const isEmpty = proof.length === 0 && toHex(root) === EMPTY_TRIE_ROOT
  const leaf = isEmpty ? undefined : readLeaf(root, keccak256(slotOf(slot)), proof)
  if (leaf === undefined)
    return expected.length === 0 ? undefined : `the proof shows that slot ${slot} is empty`
  return equalBytes(leaf, encodeRlp(expected)) ? undefined : `the proof shows a wrong value for slot ${slot}`
}

function storageRootIn(leaf: Uint8Array | undefined): Uint8Array {
  if (leaf === undefined) return fromHex(EMPTY_TRIE_ROOT) // a fork has deleted the contract
  return (decodeRlp(leaf) as readonly Uint8Array[])[2] as Uint8Array
}

/** Runs `check`, and returns the message of any error it throws (an invalid proof) as the difference. */
function failureOf(check: () => string | undefined): string | undefined {
  try {
    return check()
  } catch (error) {
    return messageOf(error)
  }
}
