/**
 * Re-executes geth's blocks on a separate store with a state trie. It recomputes every header field, and
 * rejects a block that differs.
 */
import assert from 'node:assert/strict'
import { blockFromRlp } from '#ethereum/chain/block/block-rlp.ts'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { valuesBefore } from '#ethereum/chain/delta/values-before.ts'
import { parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { headerDifference } from '#ethereum/chain/header/header-rules.ts'
import { decodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { recoverSender } from '#ethereum/chain/transaction/sender.ts'
import { blockDifference, executionDifference } from '#ethereum/chain/block/verify-block.ts'
import { executeBlock } from '#ethereum/evm/block/execute-block.ts'
import { fromHex, type Hex } from '#base/lib/bytes.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import type { ProvenChanges } from '#master/prove/changes/change-source.ts'
import { openStore } from '#store/open-store.ts'
import type { StateProofs } from '#store/trie/proofs.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import '#test/support/wasm.ts'

export interface Prover {
  /**
   * Executes and verifies a block.
   *
   * @throws an assertion error that names the block and the field
   */
  prove(rlp: Hex): ProvenChanges & { readonly header: Header }
  /** Provides proofs of the state after the last block. They are only valid until `read` returns. */
  proofs<T>(read: (proofs: StateProofs) => T): T
  gasUsed(): bigint
}

export function createProver(genesisText: string): Prover {
  const genesis = parseGenesis(genesisText)
  const store = openStore(memoryKeyValue(), { compress: createZstd(), trie: true })
  store.initialise(
    {
      cluster: 'prover',
      chainId: genesis.config.chainId,
      genesisHash: genesis.header.hash,
      generation: 1,
      feed: 'none',
    },
    genesis,
  )
  let parent = genesis.header
  let gasUsed = 0n
  return {
    prove(rlp) {
      const read = blockFromRlp(decodeRlp(fromHex(rlp)))
      const { header } = read
      const what = `block ${header.number}`
      const rules = genesis.config.rulesAt(header.number, header.timestamp)
      assert.equal(headerDifference(header, parent, rules), undefined, what)
      const block = {
        ...read,
        senders: read.transactions.map((t) => recoverSender(t) ?? assert.fail('cannot recover a sender')),
      }
      assert.equal(blockDifference(block), undefined, what)
      const storeView = store.view()
      const executed = executeBlock(block, rules, storeView.stateAt(parent.number), {
        trie: storeView.trieRows(),
      })
      if (executed.kind === 'rejected') assert.fail(`${what}: ${executed.reason}`)
      const before = valuesBefore(executed.delta, storeView.stateAt(parent.number))
      storeView.release()
      const { receipts, delta, deltaHash } = executed
      assert.equal(executionDifference(block, executed), undefined, what)
      const frame: Frame = {
        block,
        receipts,
        delta,
        deltaHash,
        senders: 'recovered',
        source: 'file',
        level: 'root',
      }
      store.commit((writer) => {
        writer.apply(frame)
        writer.setFinality({ safe: refOf(header), finalized: refOf(header), verified: refOf(header) })
        writer.pruneHistory(Math.max(0, header.number - 64), 100_000)
      })
      parent = header
      gasUsed += header.gasUsed
      return { header, delta, before }
    },
    proofs(read) {
      const storeView = store.view()
      const proofs = storeView.proofsAt(parent.number) ?? assert.fail('the store has no state trie')
      try {
        return read(proofs)
      } finally {
        storeView.release()
      }
    },
    gasUsed: () => gasUsed,
  }
}
