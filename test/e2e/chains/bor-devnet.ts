/**
 * A devnet of Polygon's unmodified node (BOR), with its own consensus: one producer that seals a block every second.
 * This file plays Heimdall, from which bor gets its spans and state syncs. There are no milestones, so no block becomes
 * final, and a stub replaces the state receiver.
 */
import assert from 'node:assert/strict'
import { createCipheriv, pbkdf2Sync, randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { keccak256, pad } from 'viem'
import { borConfig } from '#ethereum/chain/testing/other-configs.ts'
import { assemble } from '#ethereum/evm/portable/assemble.ts'
import { addressOf } from '#test/bench/workload/world.ts'
import { type Alloc, DEVNET_CHAIN_ID, genesisJson, type Hex, toHex } from '#test/e2e/geth/devnet.ts'
import type { Json } from '#test/e2e/geth/node.ts'
import { Wallet } from '#test/e2e/geth/wallet.ts'
import { PROGRAMS, USER } from '#test/e2e/portable/programs.ts'
import { freePort } from '#test/support/free-port.ts'
import { result } from '#test/support/json-rpc.ts'
import { BOR } from '#test/support/prerequisites.ts'
import { ServerProcess } from '#test/support/server-process.ts'
import { waitFor } from '#test/support/wait.ts'

export const SPRINT_BLOCKS = 4
/** bor's pool refuses a lower tip (PIP-35). */
export const BOR_TIP = 25_000_000_000n

const PRODUCER = new Wallet('bor producer')
const PASSWORD = 'password'
const COINBASE = addressOf('bor coinbase')
const STATE_RECEIVER = '0x0000000000000000000000000000000000001001'
/** The first and last block of each span, as bor expects them. */
const SPANS = [[0, 255], [256, 6_655]] as const // biome-ignore format: one table
/** The stub of the state receiver reads an event's ID from one byte of RLP. */
const EVENTS_MAX = 127
const WAIT_MS = 60_000

/**
 * Without arguments it returns the ID of the last event, as `lastStateId()` does. Otherwise it commits an event, and
 * logs what depends on the context of a system call: its gas after it has read accounts and a slot that may be warm, a
 * transient counter, ORIGIN and COINBASE. It then pays 1 wei, and every fifth event reverts.
 */
const RECEIVER_CODE = assemble(`
  CALLDATASIZE 4 EQ @last JUMPI
  102 CALLDATALOAD 248 SHR DUP1 0 SSTORE
  ${['0', '0x0a', '0x0100', 'CALLER', COINBASE, PRODUCER.address].map((one) => `${one} BALANCE POP`).join(' ')}
  1 SLOAD POP 0 TLOAD 1 ADD DUP1 0 TSTORE GAS ORIGIN COINBASE 0 0 LOG4
  0 0 0 0 1 ${PRODUCER.address} GAS CALL POP
  5 SWAP1 MOD @last JUMPI 0 0 REVERT
  :last 0 SLOAD 0 MSTORE 32 0 RETURN`)

export interface BorDevnet extends AsyncDisposable {
  readonly genesisFile: string
  readonly http: string
  readonly ipc: string
  rpc(method: string, ...params: unknown[]): Promise<unknown>
  /** Sends transactions to the node, and waits until they are in blocks. */
  mine(transactions: readonly Hex[]): Promise<void>
}

/**
 * Starts an archive node, and waits for its first block.
 *
 * @param bor overrides for `config.bor`, in which all forks up to Salvador are otherwise active from the genesis
 */
export async function startBor(alloc: Alloc, bor: object = {}): Promise<BorDevnet> {
  await using stack = new AsyncDisposableStack()
  const binary = BOR ?? assert.fail('BOR is not set')
  const dir = mkdtempSync(join(tmpdir(), 'drover-bor-'))
  stack.defer(() => rmSync(dir, { recursive: true, force: true }))
  const write = (name: string, text: string): string => {
    writeFileSync(join(dir, name), text)
    return join(dir, name)
  }

  const genesisFile = write('genesis.json', JSON.stringify(genesisOf(alloc, bor)))
  mkdirSync(join(dir, 'keystore'))
  write('keystore/producer', JSON.stringify(keyFileOf(PRODUCER)))

  const port = await freePort()
  const http = `http://127.0.0.1:${port}`
  const ipc = join(dir, 'bor.ipc')
  const rpc = (method: string, ...params: unknown[]) => result(http, method, params)
  const flags = [
    ...['--chain', genesisFile, '--datadir', dir, '--ipcpath', ipc, '--identity', 'devnet'],
    ...['--state.scheme', 'hash', '--gcmode', 'archive', '--cache', '256'],
    ...['--bind', '127.0.0.1', '--port', '0', '--nodiscover', '--nat', 'none'],
    ...[
      '--http',
      '--http.addr',
      '127.0.0.1',
      '--http.port',
      String(port),
      '--http.api',
      'eth,debug,web3,bor',
    ],
    // By default bor refuses a result of more than 100,000 bytes, which replicas serve.
    ...['--rpc.returndatalimit', String(2 ** 24)],
    ...['--authrpc.port', '0', '--grpc.addr', '127.0.0.1:0', '--bor.heimdall', await startHeimdall(stack)],
    ...['--mine', '--miner.etherbase', PRODUCER.address, '--unlock', PRODUCER.address],
    ...['--password', write('password', PASSWORD), '--allow-insecure-unlock'],
  ]
  const node = new ServerProcess([binary, 'server', ...flags], join(dir, 'bor.log'), () => rpc('eth_chainId'))
  stack.defer(() => node.kill('SIGKILL'))
  await node.start()
  await waitFor('the first block', WAIT_MS, async () => (await rpc('eth_blockNumber')) !== '0x0' || undefined)

  const mine = async (transactions: readonly Hex[]): Promise<void> => {
    for (const raw of transactions) await rpc('eth_sendRawTransaction', raw)
    for (const hash of transactions.map((raw) => keccak256(raw)))
      await waitFor(hash, WAIT_MS, async () => (await rpc('eth_getTransactionReceipt', hash)) ?? undefined)
  }
  const started = stack.move()
  return { genesisFile, http, ipc, rpc, mine, [Symbol.asyncDispose]: () => started.disposeAsync() }
}

/** Signs the transactions of `USER` for one round: a creation, a delegation, and calls that pay ten of the programs. */
export async function borTraffic(round: number): Promise<Hex[]> {
  const programs = PROGRAMS.slice(10 * round, 10 * round + 10)
  const { to, source } = programs[0] ?? assert.fail('there are no more programs')
  const fees = { gas: 500_000n, tip: BOR_TIP }
  const authorizationList = [await new Wallet(`bor authority ${round}`).authorize(to)]

  const signed = [
    await USER.sign({ ...fees, type: 'legacy', data: assemble(source) }),
    await USER.sign({ ...fees, type: 'eip7702', to, authorizationList }),
  ]
  for (const program of programs) signed.push(await USER.sign({ ...fees, to: program.to, value: 3n }))
  return signed
}

/** Encrypts a key as a keystore has it, because `bor account import` reads the password only from a terminal. */
function keyFileOf({ address, key }: Wallet): Json {
  const zeros = Buffer.alloc(16)
  const derived = pbkdf2Sync(PASSWORD, zeros, 1, 32, 'sha256')
  const encrypted = createCipheriv('aes-128-ctr', derived.subarray(0, 16), zeros).update(key.slice(2), 'hex')
  const crypto = {
    cipher: 'aes-128-ctr',
    cipherparams: { iv: zeros.toString('hex') },
    ciphertext: encrypted.toString('hex'),
    kdf: 'pbkdf2',
    kdfparams: { c: 1, dklen: 32, prf: 'hmac-sha256', salt: zeros.toString('hex') },
    mac: keccak256(Buffer.concat([derived.subarray(16), encrypted])).slice(2),
  }
  return { version: 3, id: randomUUID(), address: address.slice(2), crypto }
}

function genesisOf(alloc: Alloc, bor: object): Json {
  const parameters = {
    period: { 0: 1 },
    producerDelay: { 0: 1 },
    backupMultiplier: { 0: 1 },
    sprint: { 0: SPRINT_BLOCKS },
    stateSyncConfirmationDelay: { 0: 1 },
    coinbase: { 0: COINBASE },
    burntContract: { 0: addressOf('bor base fees') },
    validatorContract: pad('0x1000', { size: 20 }),
    stateReceiverContract: STATE_RECEIVER,
  }
  return {
    config: borConfig(DEVNET_CHAIN_ID, { ...parameters, ...bor }),
    timestamp: toHex(1_795_000_000),
    difficulty: '0x1',
    gasLimit: toHex(100_000_000),
    alloc: genesisJson({ ...alloc, [STATE_RECEIVER]: { balance: '0x1000', code: RECEIVER_CODE } })['alloc'],
  }
}

/** Starts the stand-in for Heimdall's REST API, which has one event for each second. Returns its URL. */
async function startHeimdall(stack: AsyncDisposableStack): Promise<string> {
  const startMs = Date.now()
  const server = createServer((request, response) => {
    const body = heimdallResponse(new URL(request.url ?? '', 'http://heimdall'), startMs)
    response.writeHead(body === undefined ? 503 : 200).end(JSON.stringify(body))
  })
  stack.defer(() => void server.close().closeAllConnections())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`
}

function heimdallResponse({ pathname, searchParams }: URL, startMs: number): object | undefined {
  const chain = { bor_chain_id: String(DEVNET_CHAIN_ID) }
  if (pathname === '/status') return { catching_up: false }

  if (pathname === '/clerk/time') {
    const ids = Array.from({ length: EVENTS_MAX }, (_, i) => i + 1)
    const records = ids.slice(Number(searchParams.get('from_id')) - 1).map((id) => ({
      ...chain,
      id: String(id),
      contract: PRODUCER.address,
      data: btoa(`event ${id}`),
      tx_hash: pad(toHex(id)),
      record_time: new Date(startMs + 1_000 * id).toISOString(),
    }))
    return { event_records: records }
  }

  const name = /^\/bor\/spans\/(\w+)$/.exec(pathname)?.[1]
  const id = name === 'latest' ? SPANS.length - 1 : Number(name)
  const [start, end] = SPANS[id] ?? []
  if (start === undefined) return undefined

  const producer = { val_id: '1', voting_power: '1', signer: PRODUCER.address }
  const validators = {
    validator_set: { validators: [producer], proposer: producer },
    selected_producers: [producer],
  }
  return {
    span: { ...chain, id: String(id), start_block: String(start), end_block: String(end), ...validators },
  }
}
