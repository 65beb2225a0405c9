/**
 * A devnet of BNB Smart Chain's unmodified client, with its own consensus: one Parlia validator that seals a block
 * every 450 ms. It does not vote, so no block becomes final, and stubs replace the system contracts.
 */
import { execFile } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import {
  concat,
  encodeAbiParameters,
  keccak256,
  pad,
  parseAbiParameters,
  size,
  toFunctionSelector,
} from 'viem'
import { assemble } from '#ethereum/evm/portable/assemble.ts'
import { type Alloc, genesisJson, type Hex } from '#test/e2e/geth/devnet.ts'
import type { Json } from '#test/e2e/geth/node.ts'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { freePort } from '#test/support/free-port.ts'
import { result } from '#test/support/json-rpc.ts'
import { BSC } from '#test/support/prerequisites.ts'
import { ServerProcess } from '#test/support/server-process.ts'
import { waitFor } from '#test/support/wait.ts'

export const VALIDATOR_SET: Hex = '0x0000000000000000000000000000000000001000'
const BLOCK_FORKS =
  'muirGlacier ramanujan niels mirrorSync bruno euler nano moran gibbs planck luban plato hertz hertzfix'
/** BSC 1.8.0-alpha ignores Jenner. */
const TIME_FORKS =
  'kepler feynman feynmanFix haber haberFix bohr pascal lorentz maxwell fermi mendel pasteur jenner'
/** From Jenner on, the node reads from this contract how much of a block is reserved for payments. */
const PAYMENT_LANE: Hex = '0x0000000000000000000000000000000000002007'
/** It answers both getters with the words 64, 0, 0: as the lane's ratio, and as an empty list of contracts. */
const PAYMENT_LANE_CODE = assemble('64 0 MSTORE 96 0 RETURN')
const VALIDATOR = new Wallet('parlia validator')
const VOTE_KEY = pad('0x', { size: 48 })
const WAIT_MS = 60_000

export interface BscDevnet extends AsyncDisposable {
  readonly genesisFile: string
  readonly http: string
  readonly ipc: string
  rpc(method: string, ...params: unknown[]): Promise<unknown>
  /** Sends transactions to the node, and waits until they are in blocks. */
  mine(transactions: readonly Hex[]): Promise<void>
}

/** Starts an archive node, and waits for its first block. */
export async function startBsc(alloc: Alloc): Promise<BscDevnet> {
  await using stack = new AsyncDisposableStack()
  const dir = mkdtempSync(join(tmpdir(), 'drover-bsc-'))
  stack.defer(() => rmSync(dir, { recursive: true, force: true }))
  const write = (name: string, text: string): string => {
    writeFileSync(join(dir, name), text)
    return join(dir, name)
  }
  const genesisFile = write('genesis.json', JSON.stringify(genesisOf(alloc)))
  const keystore = ['--datadir', dir, '--password', write('password', 'password'), '--lightkdf']
  const run = (...args: string[]) => promisify(execFile)(BSC, args)
  await run('init', '--datadir', dir, '--state.scheme', 'hash', genesisFile)
  await run('account', 'import', ...keystore, write('key', VALIDATOR.key.slice(2)))

  const port = await freePort()
  const http = `http://127.0.0.1:${port}`
  const rpc = (method: string, ...params: unknown[]) => result(http, method, params)
  const flags = [
    ...['--state.scheme', 'hash', '--gcmode', 'archive', '--syncmode', 'full', '--cache', '256'],
    ...['--config', write('config.toml', '[Node.P2P]\nListenAddr = "127.0.0.1:0"\n')],
    ...['--networkid', '7331', '--nodiscover', '--nat', 'none'],
    ...['--http', '--http.port', String(port), '--mine', '--miner.etherbase', VALIDATOR.address],
    ...['--unlock', VALIDATOR.address, '--allow-insecure-unlock'],
    // Otherwise the first block after midnight would elect validators, which needs the real system contracts.
    ...['--override.breatheblockinterval', String(2 ** 40)],
  ]
  const node = new ServerProcess([BSC, ...keystore, ...flags], join(dir, 'bsc.log'), () => rpc('eth_chainId'))
  stack.defer(() => node.kill('SIGKILL'))
  await node.start()
  await waitFor('the first block', WAIT_MS, async () => (await rpc('eth_blockNumber')) !== '0x0' || undefined)
  const mine = async (transactions: readonly Hex[]): Promise<void> => {
    for (const raw of transactions) await rpc('eth_sendRawTransaction', raw)
    for (const hash of transactions.map((raw) => keccak256(raw)))
      await waitFor(hash, WAIT_MS, async () => (await rpc('eth_getTransactionReceipt', hash)) ?? undefined)
  }
  const started = stack.move()
  return {
    genesisFile,
    http,
    ipc: join(dir, 'geth.ipc'),
    rpc,
    mine,
    [Symbol.asyncDispose]: () => started.disposeAsync(),
  }
}

function genesisOf(alloc: Alloc): Json {
  const ethereum = genesisJson({
    ...alloc,
    ...fund(VALIDATOR),
    [VALIDATOR_SET]: { balance: '0x0', code: validatorSetCode() },
    [PAYMENT_LANE]: { balance: '0x0', code: PAYMENT_LANE_CODE },
  })
  const { terminalTotalDifficulty: _, ...config } = ethereum['config'] as Json
  const atZero = (forks: string, suffix: string) =>
    Object.fromEntries(forks.split(' ').map((fork) => [fork + suffix, 0]))
  const vanity = pad('0x')
  const count = '0x01'
  const turnLength = '0x01'
  const seal = pad('0x', { size: 65 })
  return {
    ...ethereum,
    config: { ...config, ...atZero(BLOCK_FORKS, 'Block'), ...atZero(TIME_FORKS, 'Time'), parlia: {} },
    difficulty: '0x1',
    baseFeePerGas: '0x0',
    extraData: concat([vanity, count, VALIDATOR.address, VOTE_KEY, turnLength, seal]),
  }
}

/** Returns a contract that names the validator, has turns of one block, and accepts every other call. */
function validatorSetCode(): Hex {
  const validators = encodeAbiParameters(parseAbiParameters('address[], bytes[]'), [
    [VALIDATOR.address],
    [VOTE_KEY],
  ])
  const isCalled = (signature: string): string => `0 CALLDATALOAD 224 SHR ${toFunctionSelector(signature)} EQ`
  const length = size(validators)
  const code = assemble(`
    ${isCalled('getMiningValidators()')} @validators JUMPI ${isCalled('getTurnLength()')} @turn JUMPI STOP
    :validators ${length} ${length} CODESIZE SUB 0 CODECOPY ${length} 0 RETURN
    :turn 1 0 MSTORE 32 0 RETURN`)
  return concat([code, validators])
}
