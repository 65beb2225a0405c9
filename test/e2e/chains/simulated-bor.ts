/**
 * A simulated bor node, because the real one cannot be built from a package registry. It seals blocks, hides
 * state sync events from JSON, serves no witnesses by hash, and has a `bor_` method. Its blocks are executed
 * with Drover's own rule set, so it tests the pipeline and not the rules.
 */
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { json as readJson } from 'node:stream/consumers'
import '#test/support/wasm.ts'
import { blockSize, encodeBlock } from '#ethereum/chain/block/block-rlp.ts'
import type { Block } from '#ethereum/chain/block/frame.ts'
import { KeySet } from '#ethereum/chain/proof/state-keys.ts'
import { parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import { headerFromFields } from '#ethereum/chain/header/header-rlp.ts'
import { recoverSender } from '#ethereum/chain/transaction/sender.ts'
import { decodeTransaction } from '#ethereum/chain/transaction/transaction-rlp.ts'
import { MapState } from '#ethereum/evm/testing/map-state.ts'
import { proofNodes, sealBlock } from '#ethereum/evm/testing/witness.ts'
import { concatBytes, fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { blockJson } from '#ethereum/rpc/encode/block-bytes.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { answerProbe, isProbeRequest } from '#master/testing/answer-probe.ts'
import type { Wallet } from '#test/e2e/geth/wallet.ts'
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { rlpOf } from '#ethereum/chain/codec/rlp-fields.ts'

const BLOCK_SECONDS = 2
/** Validators, gas target and base fee denominator. From Austin on, no dependencies of transactions are among them. */
const EXTRA = encodeRlp([new Uint8Array(0), rlpOf(30_000_000), rlpOf(64)])

type Built = Block & { readonly state: MapState }

const INVALID = { code: -32_602, message: 'invalid argument 0: hex number > 64 bits' }

export async function startSimulatedBor(genesisText: string, producer: Wallet) {
  const genesis = parseGenesis(genesisText)
  const view = MapState.fromGenesis(genesis)
  const copy = (): MapState => Object.assign(new MapState(), structuredClone(view))
  const blocks: Built[] = [
    { header: genesis.header, transactions: [], senders: [], ommers: [], state: copy() },
  ]
  const probed =
    (method: string) =>
    (...params: unknown[]) => {
      if (!isProbeRequest(method, params)) return undefined
      const { blockHash } = params[1] as { blockHash: Hex }
      const { header } = blocks.find((block) => block.header.hash === blockHash) as Built
      return answerProbe(method, params, {
        header,
        rules: genesis.config.rulesAt(header.number, header.timestamp),
      })
    }
  const served = await serve({
    ...blockMethods(blocks),
    eth_chainId: () => quantityText(genesis.config.chainId),
    net_version: () => String(genesis.config.chainId),
    web3_clientVersion: () => 'bor/simulated',
    admin_nodeInfo: () => ({ protocols: { eth: { config: genesis.config.json } } }),
    bor_getAuthor: () => producer.address,
    eth_call: probed('eth_call'),
    eth_estimateGas: probed('eth_estimateGas'),
  })
  const produce = async (raws: readonly Hex[]): Promise<void> => {
    const parent = (blocks.at(-1) as Block).header
    const number = parent.number + 1
    const timestamp = parent.timestamp + BLOCK_SECONDS
    const own = genesis.config.rulesAt(number, timestamp)
    const isAbsent = (name: string) => own.set.absentFields.some((absent) => absent === name)
    const header = headerFromFields({
      // Only block 0 has the fields of Shanghai and Cancun.
      ...(Object.fromEntries(Object.entries(parent).filter(([name]) => !isAbsent(name))) as typeof parent),
      parentHash: parent.hash,
      number,
      timestamp,
      extraData: concatBytes(new Uint8Array(32), EXTRA),
    })
    const transactions = raws.map((raw) => decodeTransaction(fromHex(raw)))
    const senders = transactions.map((one) => recoverSender(one) as Uint8Array)
    // The producer's address is needed before there is a seal to recover it from.
    const rules = { ...own, set: { ...own.set, feeRecipient: () => fromHex(producer.address) } }
    const block = sealBlock({ header, transactions, senders, ommers: [] }, { ...genesis, rules, view })
    const seal = fromHex(await producer.account.sign({ hash: block.header.hash }))
    const extraData = concatBytes(header.extraData, seal.with(64, (seal[64] as number) - 27))
    blocks.push({ ...block, header: headerFromFields({ ...block.header, extraData }), state: copy() })
  }
  return { ...served, produce }
}

type Methods = Record<string, (...params: unknown[]) => unknown>

function blockMethods(blocks: readonly Built[]): Methods {
  const find = (selector: unknown): Built | undefined => {
    const hash = (selector as { blockHash?: unknown }).blockHash ?? selector
    return selector === 'latest'
      ? blocks.at(-1)
      : (blocks.find(({ header }) => header.hash === hash) ?? blocks[Number(selector)])
  }
  const at = (show: (block: Built, isFull: unknown) => unknown) => (selector: unknown, isFull: unknown) => {
    const block = find(selector)
    return block === undefined ? null : show(block, isFull)
  }
  const whole = at((block, isFull) =>
    blockJson({ ...block, size: blockSize(block) }, isFull ? 'full' : 'hashes'),
  )
  const stateAt = (selector: unknown): MapState => find(selector)?.state ?? new MapState()
  const codeHashOf = (address: unknown, selector: unknown): Hex =>
    toHex(stateAt(selector).accounts.get(String(address))?.codeHash ?? new Uint8Array(32))
  return {
    eth_blockNumber: () => quantityText(blocks.length - 1),
    eth_getBlockByNumber: whole,
    eth_getBlockByHash: whole,
    debug_getRawBlock: at((block) => toHex(encodeBlock(block))),
    // bor takes a number here, not a hash.
    debug_executionWitness: () => INVALID,
    eth_getBalance: (address, selector) =>
      quantityText(stateAt(selector).accounts.get(String(address))?.balance ?? 0),
    eth_getCode: (address, selector) =>
      toHex(stateAt(selector).codes.get(codeHashOf(address, selector)) ?? new Uint8Array(0)),
    eth_getProof(address, slots, selector) {
      const keys = new KeySet()
      keys.add(address as Hex, slots as Hex[])
      const accountProof = proofNodes(stateAt(selector), keys).map((node) => toHex(node))
      return { accountProof, storageProof: [], codeHash: codeHashOf(address, selector) }
    },
  }
}

async function serve(methods: Methods) {
  const respond = ({ id, method, params = [] }: { id: unknown; method: string; params?: unknown[] }) => {
    const error = { code: -32_601, message: `the method ${method} does not exist/is not available` }
    const result = methods[method]?.(...params)
    return {
      jsonrpc: '2.0',
      id,
      ...(result === undefined || result === INVALID ? { error: result ?? error } : { result }),
    }
  }
  const server = createServer((request, response) => {
    readJson(request).then(
      (body) =>
        response.end(JSON.stringify(Array.isArray(body) ? body.map(respond) : respond(body as never))),
      () => response.writeHead(400).end(),
    )
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    stop: () => server.close().closeAllConnections(),
  }
}
