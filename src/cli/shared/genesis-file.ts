/** Reads the genesis file named by an option. */
import { existsSync, readFileSync } from 'node:fs'
import type { Genesis } from '#chain/fork/genesis.ts'
import { parseGenesis } from '#chain/fork/genesis-file.ts'
import type { ChainConfig } from '#chain/fork/rules.ts'
import { PRESET_NAMES } from '#chain/fork/presets.ts'
import { Fault, messageOf } from '#lib/fault.ts'

/**
 * Reads and parses a genesis file in geth's format.
 *
 * @throws Fault options/genesis, chain/genesis, chain/unsupported-rules
 */
export function readGenesis(path: string): Genesis {
  let text: string
  if (PRESET_NAMES.includes(path) && !existsSync(path))
    throw new Fault(
      'options/genesis',
      `${path} is a known chain, but this option needs a file with its genesis state: create it with geth --${path} dumpgenesis > ${path}.json`,
      { path },
    )
  try {
    text = readFileSync(path, 'utf8')
  } catch (cause) {
    throw new Fault(
      'options/genesis',
      `cannot read genesis file ${path}: ${messageOf(cause)}`,
      { path },
      { cause },
    )
  }
  if (text.trim() === '')
    throw new Fault(
      'options/genesis',
      `genesis file ${path} is empty: use the chain's genesis.json in geth's format`,
      { path },
    )
  try {
    return parseGenesis(text)
  } catch (cause) {
    if (!(cause instanceof Fault)) throw cause
    throw new Fault(cause.code, `${path}: ${cause.message}`, { ...cause.detail, path }, { cause })
  }
}

/**
 * Reads the chain configuration from `--genesis`, or returns undefined if that option is not set.
 *
 * @throws the faults of `readGenesis`
 */
export function readChainConfig({
  genesisPath,
}: {
  readonly genesisPath?: string | undefined
}): ChainConfig | undefined {
  return genesisPath === undefined ? undefined : readGenesis(genesisPath).config
}
