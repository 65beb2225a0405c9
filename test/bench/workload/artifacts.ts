/** The bytecode of the workload's contracts: published artifacts from npm, and helper.sol. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdirSync, readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { basename, join } from 'node:path'
import type { Hex } from '#base/lib/bytes.ts'
import type { Contracts } from './world.ts'

export const SOLC = 'solc@0.8.37'
export const PACKAGES = [
  '@openzeppelin/contracts@4.9.6',
  '@uniswap/v2-core@1.0.1',
  '@uniswap/v2-periphery@1.1.0-beta.0',
  '@uniswap/v3-core@1.0.1',
  '@uniswap/v3-periphery@1.4.4',
  SOLC,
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
  const load = installPackages(dir, PACKAGES)
  const openZeppelin = (name: string): Hex =>
    load(`@openzeppelin/contracts/build/contracts/${name}.json`).deployedBytecode
  const uniswap = (path: string): Hex => `0x${load(`@uniswap/${path}.json`).bytecode.replace(/^0x/, '')}`
  const { Helper } = compile(load('solc'), join(import.meta.dirname, 'helper.sol'), {
    optimizer: { enabled: true },
  })
  const { multicall } = await importViemBytecode()

  return {
    token: openZeppelin('ERC20PresetFixedSupply'),
    proxy: openZeppelin('ERC1967Proxy'),
    creation: {
      helper: Helper?.creation ?? assert.fail('helper.sol has no contract Helper'),
      multicall,
      v2Factory: uniswap('v2-core/build/UniswapV2Factory'),
      v2Router: uniswap('v2-periphery/build/UniswapV2Router02'),
      v3Factory: uniswap('v3-core/artifacts/contracts/UniswapV3Factory.sol/UniswapV3Factory'),
      v3Router: uniswap('v3-periphery/artifacts/contracts/SwapRouter.sol/SwapRouter'),
      quoter: uniswap('v3-periphery/artifacts/contracts/lens/QuoterV2.sol/QuoterV2'),
    },
  }
}

/** Installs packages from npm into the new directory `dir`, and returns the function that loads them. */
export function installPackages(dir: string, packages: readonly string[]): NodeJS.Require {
  mkdirSync(dir)
  const flags = ['--prefix', dir, '--save-exact', '--ignore-scripts', '--no-audit', '--legacy-peer-deps']
  execFileSync('npm', ['install', ...flags, ...packages], { stdio: 'pipe' })
  return createRequire(join(dir, 'package.json'))
}

/** Returns the creation code that viem has for its deployless calls, but does not export. */
export async function importViemBytecode(): Promise<Record<'multicall' | 'deployless', Hex>> {
  const constants = await import(new URL('constants/contracts.js', import.meta.resolve('viem')).href)
  return { multicall: constants.multicall3Bytecode, deployless: constants.deploylessCallViaBytecodeBytecode }
}

/** Compiles a Solidity file, and returns the code of each contract by its name. */
export function compile(
  solc: { compile(input: string): string },
  path: string,
  settings: object,
): Record<string, Record<'creation' | 'runtime', Hex>> {
  const name = basename(path, '.sol')
  const outputSelection = { '*': { '*': ['evm.bytecode.object', 'evm.deployedBytecode.object'] } }
  const input = {
    language: 'Solidity',
    sources: { [name]: { content: readFileSync(path, 'utf8') } },
    settings: { ...settings, outputSelection },
  }
  const { contracts, errors } = JSON.parse(solc.compile(JSON.stringify(input)))
  if (contracts === undefined) throw new Error(`${name}.sol does not compile: ${JSON.stringify(errors)}`)

  type Output = { evm: Record<'bytecode' | 'deployedBytecode', { object: string }> }
  return Object.fromEntries(
    Object.entries<Output>(contracts[name]).map(([contract, { evm }]) => [
      contract,
      { creation: `0x${evm.bytecode.object}`, runtime: `0x${evm.deployedBytecode.object}` },
    ]),
  )
}
