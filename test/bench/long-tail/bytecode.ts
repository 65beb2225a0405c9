/** The bytecode of the model's contracts: contracts.sol, and two contracts from viem. */
import { hash } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Hex } from '#base/lib/bytes.ts'
import { compile, importViemBytecode, installPackages, SOLC } from '#test/bench/workload/artifacts.ts'
import { keep } from '#test/bench/workload/keep.ts'
import { WORKLOAD_BEDS } from '#test/support/prerequisites.ts'

const SOURCE = join(import.meta.dirname, 'contracts.sol')
/** These make the code small, because the genesis has tens of thousands of copies. */
const SETTINGS = {
  viaIR: true,
  optimizer: { enabled: true, runs: 1 },
  metadata: { appendCBOR: false },
  evmVersion: 'cancun',
}
/** RETURN and INVALID, with which solc ends a constructor. */
const CONSTRUCTOR_END = 'f3fe'

export interface Bytecode {
  readonly runtime: Readonly<Record<'token' | 'pool' | 'router' | 'lens' | 'multicall', Hex>>
  /** `deployless` creates the contract in its first argument, and calls it with the second. */
  readonly creation: Readonly<Record<'lens' | 'deployless', Hex>>
}

/** Returns the bytecode. The first time, it downloads solc from npm. */
export async function loadBytecode(): Promise<Bytecode> {
  const inputs = hash('sha256', JSON.stringify([SOLC, SETTINGS, readFileSync(SOURCE, 'utf8')]))
  const dir = join(WORKLOAD_BEDS, `long-tail-${inputs.slice(0, 8)}`)
  await keep(dir, async (result, scratch) => {
    const load = installPackages(join(scratch, 'packages'), [SOLC])
    writeFileSync(join(result, 'contracts.json'), JSON.stringify(compile(load('solc'), SOURCE, SETTINGS)))
  })

  const { Token, Pool, Router, Lens } = JSON.parse(readFileSync(join(dir, 'contracts.json'), 'utf8'))
  const { multicall, deployless } = await importViemBytecode()
  return {
    runtime: {
      token: Token.runtime,
      pool: Pool.runtime,
      router: Router.runtime,
      lens: Lens.runtime,
      multicall: `0x${multicall.slice(multicall.indexOf(CONSTRUCTOR_END) + CONSTRUCTOR_END.length)}`,
    },
    creation: { lens: Lens.creation, deployless },
  }
}
