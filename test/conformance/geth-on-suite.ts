/** Starts an unmodified geth on the conformance suite's chain, with its last forkchoice applied. */
import { randomBytes } from 'node:crypto'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { GethNode } from '#test/e2e/geth/node.ts'
import { GETH } from '#test/support/prerequisites.ts'
import { SUITE } from './suite-handler.ts'

const GAS_LIMIT = 100_000_000

export async function startGethOnSuite(
  suite = SUITE,
): Promise<{ readonly node: GethNode; stop(): Promise<void> }> {
  const dir = mkdtempSync(join(tmpdir(), 'drover-suite-'))
  const jwtSecret = randomBytes(32).toString('hex')
  const jwtFile = join(dir, 'jwt.hex')
  writeFileSync(jwtFile, jwtSecret)
  const genesisFile = join(suite, 'genesis.json')
  const { config } = json(genesisFile) as { config: { chainId: number } }
  const node = new GethNode({
    geth: GETH,
    dir: join(dir, 'geth'),
    genesisFile,
    jwtSecret,
    jwtFile,
    gasLimit: GAS_LIMIT,
    networkId: BigInt(config.chainId),
    args: ['--rpc.gascap', '50000000'], // the default when the suites were recorded
  })
  const stop = async (): Promise<void> => {
    await node.stop()
    rmSync(dir, { recursive: true, force: true })
  }
  try {
    await node.init()
    await node.importChain(join(suite, 'chain.rlp'))
    await node.start()
    const { method, params } = json(join(suite, 'headfcu.json')) as { method: string; params: unknown[] }
    await node.engine(method, ...params)
  } catch (error) {
    await stop()
    throw error
  }
  return { node, stop }
}

function json(file: string): unknown {
  return JSON.parse(readFileSync(file, 'utf8'))
}
