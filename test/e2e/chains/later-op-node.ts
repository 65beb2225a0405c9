/**
 * A stand-in for op-reth and base-reth after the forks that Drover has no rules for. It presents each block of a real
 * geth as a block with the same state root, whose tries geth proves, and with what their sources and specifications
 * describe:
 *
 * - reth: deposits with fee fields in their receipts;
 * - Lagoon: a last transaction of type 0x7d, and `opGasRefund` in receipts;
 * - Denim: five blocks with one timestamp, and the milliseconds in `timestampMs` and `blockTimestampMs`.
 */
import { concat, fromRlp, hexToBytes, keccak256, toHex, toRlp } from 'viem'
import { OP_FORKS } from '#ethereum/chain/op-stack/forks.ts'
import { opConfig } from '#ethereum/chain/testing/other-configs.ts'
import { orderedTrieRoot } from '#ethereum/chain/trie/trie-root.ts'
import { DEVNET_CHAIN_ID, type Hex } from '#test/e2e/geth/devnet.ts'
import type { GethNode, Json } from '#test/e2e/geth/node.ts'
import { rpcCall } from '#test/support/json-rpc.ts'
import { type Call, type Reply, startRpcServer } from '#test/support/rpc-server.ts'

const BLOCK_MS = 200
const DEPOSITOR = '0xdeaddeaddeaddeaddeaddeaddeaddeaddead0001'
const L1_BLOCK = '0x4200000000000000000000000000000000000015'
const NOBODY = toHex(0, { size: 20 })
const NO_BLOOM = toHex(0, { size: 256 })
const REFUND = '0x4d'
const L1_FEES = {
  l1GasPrice: '0x7',
  l1GasUsed: '0x640',
  l1Fee: '0x0',
  daFootprintGasScalar: '0x190',
  blobGasUsed: '0x0',
}
/** Positions in a header's RLP. */
const AT = { parentHash: 0, transactionsRoot: 4, receiptsRoot: 5, timestamp: 11, withdrawalsRoot: 16 }

/** A transaction and its receipt, as bytes and as JSON without their position. */
interface Entry {
  readonly raw: Hex
  readonly rawReceipt: Hex
  readonly json: Json
  readonly receipt: Json
}

export interface LaterBlock {
  readonly realHash: Hex
  readonly header: Json
  readonly block: Json & { readonly transactions: readonly Json[] }
  readonly receipts: readonly Json[]
  readonly raw: Hex
  readonly rawReceipts: readonly Hex[]
}

/** Starts the node at geth's block 0. `add` presents geth's next block, which may have only typed transactions. */
export async function startLaterOpNode(geth: GethNode) {
  const real = (await geth.rpc('eth_getBlockByNumber', '0x0', false)) as Json
  const genesis = { ...real, transactions: [] }
  const blocks: LaterBlock[] = [
    {
      realHash: real['hash'] as Hex,
      header: genesis,
      block: genesis,
      receipts: [],
      raw: (await geth.rpc('debug_getRawBlock', '0x0')) as Hex,
      rawReceipts: [],
    },
  ]
  const forkTime = Number(real['timestamp']) + 1
  const config = {
    ...opConfig(
      DEVNET_CHAIN_ID,
      OP_FORKS.map(() => 0),
    ),
    lagoonTime: forkTime,
    base: { denim: forkTime },
  }
  const respond = async ({ method, params }: Call): Promise<Reply> => {
    const [selector, isFull] = params
    const found =
      selector === 'latest'
        ? blocks.at(-1)
        : blocks.find(({ header }) => [header['hash'], header['number']].includes(selector))
    if (/^eth_getBlockBy/.test(method)) {
      const hashes = found?.block.transactions.map(({ hash }) => hash)
      return { result: found ? { ...found.block, ...(!isFull && { transactions: hashes }) } : null }
    }
    if (/^eth_getHeaderBy/.test(method)) return { result: found?.header ?? null }
    if (method === 'eth_getBlockReceipts') return { result: found?.receipts ?? null }
    if (method === 'debug_getRawBlock') return { result: found?.raw ?? null }
    if (method === 'debug_getRawReceipts') return { result: found?.rawReceipts ?? null }
    if (method === 'debug_chainConfig') return { result: config }
    if (method === 'eth_blockNumber') return { result: toHex(blocks.length - 1) }
    if (/^(admin_|eth_(config|subscribe)|debug_(execution|getRaw))/.test(method))
      return { error: { code: -32601, message: 'Method not found' } }
    const text = blocks.reduce(
      (all, { header, realHash }) => all.replaceAll(header['hash'] as Hex, realHash),
      JSON.stringify(params),
    )
    return rpcCall(geth.http, method, JSON.parse(text))
  }
  const add = async (): Promise<void> => {
    const number = blocks.length
    const ms = forkTime * 1_000 + (number - 1) * BLOCK_MS
    blocks.push(
      await convert(geth, { number: toHex(number), ms, parentHash: blocks.at(-1)?.header['hash'] as Hex }),
    )
  }
  return { ...(await startRpcServer('ws', respond)), blocks, add }
}

async function convert(
  geth: GethNode,
  { number, ms, parentHash }: { number: Hex; ms: number; parentHash: Hex },
): Promise<LaterBlock> {
  const real = (await geth.rpc('eth_getBlockByNumber', number, true)) as Json & { transactions: Json[] }
  const [fields, raws] = fromRlp((await geth.rpc('debug_getRawBlock', number)) as Hex) as [Hex[], Hex[]]
  const rawReceipts = (await geth.rpc('debug_getRawReceipts', number)) as Hex[]
  const entries: Entry[] = [
    depositOf(number),
    ...((await geth.rpc('eth_getBlockReceipts', number)) as Json[]).map((receipt, i) => ({
      raw: raws[i] as Hex,
      rawReceipt: rawReceipts[i] as Hex,
      json: real.transactions[i] as Json,
      receipt: { ...receipt, ...(i === 0 && { opGasRefund: REFUND }) },
    })),
    refundsOf(number, real['gasUsed'] as Hex),
  ]
  const rootOf = (list: readonly Hex[]): Hex => toHex(orderedTrieRoot(list.map((one) => hexToBytes(one))))
  const changed = {
    parentHash,
    transactionsRoot: rootOf(entries.map(({ raw }) => raw)),
    receiptsRoot: rootOf(entries.map(({ rawReceipt }) => rawReceipt)),
    timestamp: toHex(Math.floor(ms / 1_000)),
    withdrawalsRoot: keccak256(number), // a storage root since Isthmus
  }
  for (const [name, at] of Object.entries(AT)) fields[at] = changed[name as keyof typeof AT]
  const hash = keccak256(toRlp(fields))
  const raw = toRlp([fields, entries.map((entry) => entry.raw), [], []])
  const header = {
    ...((await geth.rpc('eth_getHeaderByNumber', number)) as Json),
    ...changed,
    hash,
    timestampMs: toHex(ms),
  }
  const times = { blockTimestamp: changed.timestamp, blockTimestampMs: toHex(ms) }
  const position = (i: number) => ({ blockHash: hash, blockNumber: number, transactionIndex: toHex(i) })
  const transactions = entries.map(({ json }, i) => ({ ...json, ...position(i), ...times }))
  return {
    realHash: real['hash'] as Hex,
    header,
    block: { ...real, ...header, size: toHex(hexToBytes(raw).length), transactions },
    receipts: entries.map(({ receipt }, i) => ({
      ...receipt,
      ...L1_FEES,
      ...position(i),
      blockTimestampMs: times.blockTimestampMs,
      logs: (receipt['logs'] as Json[]).map((log) => ({ ...log, ...position(i), ...times })),
    })),
    raw,
    rawReceipts: entries.map(({ rawReceipt }) => rawReceipt),
  }
}

/** The deposit uses no gas here, so that geth's receipts stay valid. */
function depositOf(number: Hex): Entry {
  const sourceHash = keccak256(number)
  const nonce = '0x4c4b40' as const
  const raw = concat([
    '0x7e',
    toRlp([sourceHash, DEPOSITOR, L1_BLOCK, '0x', '0x', '0x0f4240', '0x', '0x3db6be2b']),
  ])
  const parties = { type: '0x7e', from: DEPOSITOR, to: L1_BLOCK, depositReceiptVersion: '0x1' }
  const zeros = Object.fromEntries(
    ['mint', 'value', 'gasPrice', 'r', 's', 'v', 'yParity'].map((name) => [name, '0x0']),
  )
  return {
    raw,
    rawReceipt: concat(['0x7e', toRlp(['0x01', '0x', NO_BLOOM, [], nonce, '0x01'])]),
    json: {
      ...parties,
      ...zeros,
      hash: keccak256(raw),
      sourceHash,
      nonce,
      gas: '0xf4240',
      input: '0x3db6be2b',
    },
    receipt: { ...emptyReceipt(raw, '0x0'), ...parties, depositNonce: nonce },
  }
}

/** The transaction that lists the block's refunds. Its JSON has no nonce, price or signature. */
function refundsOf(number: Hex, gasUsed: Hex): Entry {
  const input = toRlp(['0x01', toHex(hexToBytes(number)), [['0x01', REFUND]]])
  const raw = concat(['0x7d', input])
  return {
    raw,
    rawReceipt: concat(['0x7d', toRlp(['0x01', toHex(hexToBytes(gasUsed)), NO_BLOOM, []])]),
    json: { type: '0x7d', hash: keccak256(raw), from: NOBODY, gas: '0x0', value: '0x0', input },
    receipt: { ...emptyReceipt(raw, gasUsed), type: '0x7d', from: NOBODY, to: null },
  }
}

function emptyReceipt(raw: Hex, cumulativeGasUsed: Hex): Json {
  const noGas = { gasUsed: '0x0', effectiveGasPrice: '0x0', cumulativeGasUsed }
  return {
    ...noGas,
    transactionHash: keccak256(raw),
    status: '0x1',
    logs: [],
    logsBloom: NO_BLOOM,
    contractAddress: null,
  }
}
