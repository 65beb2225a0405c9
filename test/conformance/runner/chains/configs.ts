/**
 * Chain configs for the chains that have recorded blocks. Each is correct at its recorded blocks, but lacks
 * later forks.
 */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { brotliDecompressSync } from 'node:zlib'
import { parseChainConfig } from '#ethereum/chain/fork/fork-schedule.ts'
import type { Genesis } from '#ethereum/chain/fork/genesis.ts'
import { parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import { presetConfig } from '#ethereum/chain/fork/presets.ts'
import type { ChainConfig } from '#ethereum/chain/fork/rules.ts'
import { borConfig, opConfig } from '#ethereum/chain/testing/other-configs.ts'

const CONFIGS: Readonly<Record<string, object>> = {
  'op-sepolia': opConfig(
    11_155_420,
    [0, 1_699_981_200, 1_708_534_800, 1_716_998_400, 1_723_478_400, 1_732_633_200],
  ),
  'op-devnet-901': opConfig(901),
  'polygon-amoy': borConfig(80_002, { coinbase: { 0: '0x7ee41d8a25641000661b1ef5e6ae8a00400466b0' } }),
}

/** Returns the config of a recorded chain. @param dir the directory of the recorded block */
export function recordedConfig(chain: string, dir: string): ChainConfig {
  return chain === 'polygon'
    ? recordedGenesis(dir).config
    : parseChainConfig(CONFIGS[chain] ?? presetConfig(chain))
}

export function recordedGenesis(dir: string): Genesis {
  return parseGenesis(JSON.stringify(readRecord(join(dir, 'genesis.json.br'))))
}

export function readRecord<T>(path: string): T {
  return JSON.parse(brotliDecompressSync(readFileSync(path)).toString()) as T
}
