import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import '#test/support/wasm.ts'
import { equalBytes, toHex } from '#base/lib/bytes.ts'
import { needs, testData } from '#test/support/prerequisites.ts'
import { blockFromRlp, blockSize, encodeBlock } from './block/block-rlp.ts'
import { nextBaseFee, nextExcessBlobGas } from './block/fees.ts'
import { parseGenesis } from './fork/genesis-file.ts'
import { headerFromFields } from './header/header-rlp.ts'
import { decodeRlpAt } from './codec/rlp.ts'
import { recoverSender } from './transaction/sender.ts'
import { encodeTransaction } from './transaction/transaction-rlp.ts'
import { blockDifference } from './block/verify-block.ts'
import { isSystem } from '#ethereum/chain/transaction/transaction.ts'

const dir = testData('execution-apis')
const load = () => {
  const bytes = readFileSync(join(dir, 'chain.rlp'))
  const blocks = []
  for (let at = 0; at < bytes.length;) {
    const { item, end } = decodeRlpAt(bytes, at)
    blocks.push({ block: blockFromRlp(item), rlp: bytes.subarray(at, end) })
    at = end
  }
  return { genesis: parseGenesis(readFileSync(join(dir, 'genesis.json'), 'utf8')), blocks }
}

test(
  'conformance chain blocks are linked, match their headers and re-encode identically',
  needs('execution-apis'),
  () => {
    const { genesis, blocks } = load()
    let parent = genesis.header
    for (const { block, rlp } of blocks) {
      assert.equal(block.header.parentHash, parent.hash, `block ${block.header.number} builds on its parent`)
      const senders = block.transactions.map(
        (transaction) => recoverSender(transaction) ?? assert.fail('a sender'),
      )
      assert.equal(blockDifference({ ...block, senders }), undefined)
      assert.ok(equalBytes(encodeBlock(block), rlp))
      assert.equal(blockSize(block), rlp.length)
      assert.ok(equalBytes(headerFromFields(block.header).rlp, block.header.rlp))
      for (const transaction of block.transactions)
        assert.ok(!isSystem(transaction) && equalBytes(encodeTransaction(transaction), transaction.raw))
      parent = block.header
    }
    assert.equal(blocks.length, 54)
    assert.equal(parent.hash.slice(0, 10), '0xd226371d')
  },
)

test('nextBaseFee and nextExcessBlobGas match every conformance chain block', needs('execution-apis'), () => {
  const { genesis, blocks } = load()
  let parent = genesis.header
  let blobs = 0
  for (const { block } of blocks) {
    const { header } = block
    if (header.baseFeePerGas !== undefined && parent.baseFeePerGas !== undefined)
      assert.equal(nextBaseFee(parent), header.baseFeePerGas)
    const rules = genesis.config.rulesAt(header.number, header.timestamp)
    if (header.excessBlobGas !== undefined && rules.blob !== undefined) {
      blobs++
      assert.equal(
        nextExcessBlobGas(parent, rules, rules.blob),
        header.excessBlobGas,
        `block ${header.number}`,
      )
    }
    parent = header
  }
  assert.ok(blobs > 10)
})

test('a bit flip anywhere in a block fails decoding or header verification', needs('execution-apis'), () => {
  const { blocks } = load()
  const { rlp, block } =
    blocks.findLast((entry) => entry.block.transactions.length > 2) ?? assert.fail('a block')
  for (let at = 0; at < rlp.length; at += 7) {
    const corrupted = Uint8Array.from(rlp)
    corrupted[at] = (corrupted[at] as number) ^ (1 << (at % 8))
    let differs: boolean
    try {
      const read = blockFromRlp(decodeRlpAt(corrupted, 0).item)
      differs =
        read.header.hash !== block.header.hash || blockDifference({ ...read, senders: [] }) !== undefined
    } catch {
      differs = true
    }
    assert.ok(differs, `byte ${at} (${toHex(corrupted.subarray(at, at + 1))})`)
  }
})

test('parseGenesis computes the hash that the conformance chain builds on', needs('execution-apis'), () => {
  const { genesis, blocks } = load()
  assert.equal(genesis.header.hash, blocks[0]?.block.header.parentHash)
  assert.equal(genesis.config.chainId, 3503995874084926n)
})
