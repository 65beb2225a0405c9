/** Reads `--chain`: the name of a public network, a chain ID, or a config or genesis file. */
import { existsSync } from 'node:fs'
import { parseChainConfig } from '#ethereum/chain/fork/fork-schedule.ts'
import {
  isGenesisFile,
  parseChainId,
  parseConfigText,
  parseGenesis,
} from '#ethereum/chain/fork/genesis-file.ts'
import { PRESET_NAMES, presetConfig, presetGenesisHash } from '#ethereum/chain/fork/presets.ts'
import { Fault } from '#base/lib/fault.ts'
import type { ExpectedChain } from '#master/chain/chain-check.ts'
import { parseFile } from './genesis-file.ts'

/**
 * Returns the chain that `--chain` names, or undefined if that option is not set.
 *
 * @throws Fault options/invalid, and options/genesis, chain/genesis, chain/unsupported-rules
 */
export function readExpectedChain(options: {
  readonly chain?: string | undefined
  readonly genesisPath?: string | undefined
}): ExpectedChain | undefined {
  const { chain: name, genesisPath } = options
  if (name === undefined) return undefined

  const named = namedChain(name)
  if (named !== undefined) return named

  if (genesisPath !== undefined)
    throw new Fault(
      'options/invalid',
      "--chain FILE and --genesis both set the chain's rules: use --chain to start at a recent block, or --genesis to execute from block 0",
    )

  return parseFile(name, (file) => {
    if (!isGenesisFile(file)) {
      const config = parseConfigText(file.toString())
      return { name, chainId: config.chainId, config }
    }

    const { config, header } = parseGenesis(file)
    return { name, chainId: config.chainId, config, genesis: header }
  })
}

/** Returns only the ID of the chain that `--chain` names. @throws Fault options/invalid, options/genesis */
export function readChainId(name: string): bigint {
  return namedChain(name)?.chainId ?? parseFile(name, parseChainId)
}

/** Returns the chain with this name or ID, or undefined if it is the path of a file. */
function namedChain(name: string): ExpectedChain | undefined {
  const genesis = presetGenesisHash(name.toLowerCase())
  if (genesis !== undefined)
    return { name, chainId: parseChainConfig(presetConfig(name.toLowerCase())).chainId, genesis }

  if (/^(\d{1,78}|0x[\da-f]{1,64})$/i.test(name)) return { name, chainId: BigInt(name) }
  if (existsSync(name)) return undefined
  throw new Fault(
    'options/invalid',
    `--chain ${name} is neither a known chain (${PRESET_NAMES.join(', ')}), a chain ID nor a file: for any other chain, pass its chain ID or genesis file`,
  )
}
