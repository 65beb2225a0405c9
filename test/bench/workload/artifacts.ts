/** The bytecode of the workload's contracts: published artifacts from npm, and helper.sol. */
import { execFileSync } from 'node:child_process'
import { mkdirSync, readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import type { Hex } from '#base/lib/bytes.ts'
import type { Contracts } from './world.ts'

export const PACKAGES = [
  '@openzeppelin/contracts@4.9.6',
  '@uniswap/v2-core@1.0.1',
  '@uniswap/v2-periphery@1.1.0-beta.0',
  '@uniswap/v3-core@1.0.1',
  '@uniswap/v3-periphery@1.4.4',
  'solc@0.8.37',
]

export interface Artifacts {
  /** The runtime code of an ERC-20 token. */
  readonly token: Hex
  /** The runtime code of an ERC-1967 proxy. */
  readonly proxy: Hex
  /** Creation code, without constructor arguments. */
  readonly creation: Readonly<Record<keyof Contracts, Hex>>
}

/** Installs the packages into `dir`, and reads the bytecode from them. */
export async function fetchArtifacts(dir: string): Promise<Artifacts> {
  mkdirSync(dir)
  const flags = ['--prefix', dir, '--save-exact', '--ignore-scripts', '--no-audit', '--legacy-peer-deps']
  execFileSync('npm', ['install', ...flags, ...PACKAGES], { stdio: 'pipe' })
  const load = createRequire(join(dir, 'package.json'))
  const openZeppelin = (name: string): Hex =>
    load(`@openzeppelin/contracts/build/contracts/${name}.json`).deployedBytecode
  const uniswap = (path: string): Hex => `0x${load(`@uniswap/${path}.json`).bytecode.replace(/^0x/, '')}`
  // viem has Multicall3 for its deployless calls, but does not export it.
  const { multicall3Bytecode } = await import(
    new URL('constants/contracts.js', import.meta.resolve('viem')).href
  )
  return {
    token: openZeppelin('ERC20PresetFixedSupply'),
    proxy: openZeppelin('ERC1967Proxy'),
    creation: {
      helper: compileHelper(load('solc')),
      multicall: multicall3Bytecode,
      v2Factory: uniswap('v2-core/build/UniswapV2Factory'),
      v2Router: uniswap('v2-periphery/build/UniswapV2Router02'),
      v3Factory: uniswap('v3-core/artifacts/contracts/UniswapV3Factory.sol/UniswapV3Factory'),
      v3Router: uniswap('v3-periphery/artifacts/contracts/SwapRouter.sol/SwapRouter'),
      quoter: uniswap('v3-periphery/artifacts/contracts/lens/QuoterV2.sol/QuoterV2'),
    },
  }
}

function compileHelper(solc: { compile(input: string): string }): Hex {
  const input = {
    language: 'Solidity',
    sources: { helper: { content: readFileSync(join(import.meta.dirname, 'helper.sol'), 'utf8') } },
    settings: { optimizer: { enabled: true }, outputSelection: { '*': { Helper: ['evm.bytecode.object'] } } },
  }
  const { contracts, errors } = JSON.parse(solc.compile(JSON.stringify(input)))
  if (contracts === undefined) throw new Error(`helper.sol does not compile: ${JSON.stringify(errors)}`)
  return `0x${contracts.helper.Helper.evm.bytecode.object}`
}
