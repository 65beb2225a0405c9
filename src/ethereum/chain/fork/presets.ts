/**
 * Built-in configs of Ethereum's and Base's public networks, and of OP Mainnet. A genesis file may give one of their
 * names as its `config` instead of listing the forks.
 *
 * A preset also lists the forks for which Drover has no rules, because a node need not name them.
 */
import { Fault } from '#base/lib/fault.ts'
import type { JsonObject } from '#ethereum/chain/codec/json-fields.ts'

const FUSAKA = {
  bpo1: { target: 10, max: 15, baseFeeUpdateFraction: 8_346_193 },
  bpo2: { target: 14, max: 21, baseFeeUpdateFraction: 11_684_671 },
}
const FROM_GENESIS_TO_LONDON = {
  homesteadBlock: 0, eip150Block: 0, eip155Block: 0, eip158Block: 0, byzantiumBlock: 0, constantinopleBlock: 0, petersburgBlock: 0,
  istanbulBlock: 0, berlinBlock: 0, londonBlock: 0,
} // biome-ignore format: one table

/** The forks that OP Mainnet and Base activated together, from the superchain registry. */
const UP_TO_JOVIAN = {
  terminalTotalDifficulty: 0, regolithTime: 0, canyonTime: 1_704_992_401, shanghaiTime: 1_704_992_401, deltaTime: 1_708_560_000,
  ecotoneTime: 1_710_374_401, cancunTime: 1_710_374_401, fjordTime: 1_720_627_201, graniteTime: 1_726_070_401,
  holoceneTime: 1_736_445_601, isthmusTime: 1_746_806_401, pragueTime: 1_746_806_401, jovianTime: 1_764_691_201,
  optimism: { eip1559Elasticity: 6, eip1559Denominator: 50, eip1559DenominatorCanyon: 250 },
} // biome-ignore format: one table

/** Returns the forks that an OP stack chain activates with Bedrock. */
function bedrockAt(block: number): JsonObject {
  const forks = ['london', 'arrowGlacier', 'grayGlacier', 'mergeNetsplit', 'bedrock']
  return Object.fromEntries(forks.map((fork) => [`${fork}Block`, block]))
}

const PRESETS: Readonly<Record<string, JsonObject>> = {
  mainnet: {
    chainId: 1, homesteadBlock: 1_150_000, daoForkBlock: 1_920_000, daoForkSupport: true, eip150Block: 2_463_000, eip155Block: 2_675_000,
    eip158Block: 2_675_000, byzantiumBlock: 4_370_000, constantinopleBlock: 7_280_000, petersburgBlock: 7_280_000,
    istanbulBlock: 9_069_000, muirGlacierBlock: 9_200_000, berlinBlock: 12_244_000, londonBlock: 12_965_000,
    arrowGlacierBlock: 13_773_000, grayGlacierBlock: 15_050_000, terminalTotalDifficulty: 58_750_000_000_000_000_000_000n,
    shanghaiTime: 1_681_338_455, cancunTime: 1_710_338_135, pragueTime: 1_746_612_311, osakaTime: 1_764_798_551,
    bpo1Time: 1_765_290_071, bpo2Time: 1_767_747_671, amsterdamTime: 1_800_974_423, ethash: {}, blobSchedule: FUSAKA,
    depositContractAddress: '0x00000000219ab540356cbb839cbe05303d7705fa',
  },
  sepolia: {
    chainId: 11_155_111, ...FROM_GENESIS_TO_LONDON, muirGlacierBlock: 0, mergeNetsplitBlock: 1_735_371,
    terminalTotalDifficulty: 17_000_000_000_000_000, shanghaiTime: 1_677_557_088, cancunTime: 1_706_655_072, pragueTime: 1_741_159_776,
    osakaTime: 1_760_427_360, bpo1Time: 1_761_017_184, bpo2Time: 1_761_607_008, amsterdamTime: 1_791_294_816, ethash: {},
    blobSchedule: FUSAKA, depositContractAddress: '0x7f02c3e3c98b133055b8b348b2ac625669ed295d',
  },
  holesky: {
    chainId: 17_000, ...FROM_GENESIS_TO_LONDON, terminalTotalDifficulty: 0, shanghaiTime: 1_696_000_704, cancunTime: 1_707_305_664,
    pragueTime: 1_740_434_112, osakaTime: 1_759_308_480, bpo1Time: 1_759_800_000, bpo2Time: 1_760_389_824, ethash: {},
    blobSchedule: FUSAKA, depositContractAddress: '0x4242424242424242424242424242424242424242',
  },
  hoodi: {
    chainId: 560_048, ...FROM_GENESIS_TO_LONDON, muirGlacierBlock: 0, mergeNetsplitBlock: 0, terminalTotalDifficulty: 0, shanghaiTime: 0,
    cancunTime: 0, pragueTime: 1_742_999_832, osakaTime: 1_761_677_592, bpo1Time: 1_762_365_720, bpo2Time: 1_762_955_544,
    amsterdamTime: 1_797_361_944, ethash: {}, blobSchedule: FUSAKA, depositContractAddress: '0x00000000219ab540356cbb839cbe05303d7705fa',
  },
  'op-mainnet': {
    chainId: 10, ...FROM_GENESIS_TO_LONDON, muirGlacierBlock: 0, berlinBlock: 3_950_000, ...bedrockAt(105_235_063), ...UP_TO_JOVIAN,
    karstTime: 1_783_526_401, osakaTime: 1_783_526_401, lagoonTime: 1_799_683_201,
  },
  base: {
    chainId: 8_453, ...FROM_GENESIS_TO_LONDON, muirGlacierBlock: 0, ...bedrockAt(0), ...UP_TO_JOVIAN,
    base: { azul: 1_779_991_200, beryl: 1_782_410_400, cobalt: 1_790_791_200, denim: 1_793_901_600 }, osakaTime: 1_779_991_200,
  },
  'base-sepolia': {
    chainId: 84_532, ...FROM_GENESIS_TO_LONDON, muirGlacierBlock: 0, ...bedrockAt(0), terminalTotalDifficulty: 0, regolithTime: 0,
    canyonTime: 1_699_981_200, shanghaiTime: 1_699_981_200, deltaTime: 1_703_203_200, ecotoneTime: 1_708_534_800,
    cancunTime: 1_708_534_800, fjordTime: 1_716_998_400, graniteTime: 1_723_478_400, holoceneTime: 1_732_633_200,
    isthmusTime: 1_744_905_600, pragueTime: 1_744_905_600, jovianTime: 1_763_568_001,
    base: { azul: 1_776_708_000, beryl: 1_781_805_600, cobalt: 1_790_186_400, denim: 1_792_605_600 }, osakaTime: 1_776_708_000,
    optimism: { ...UP_TO_JOVIAN.optimism, eip1559Elasticity: 10 },
  },
} // biome-ignore format: one table

/** Preset names by the hash of block 0. OP Mainnet's is that of its legacy chain, long before Bedrock. */
const GENESIS_HASHES: Readonly<Record<string, string>> = {
  '0xd4e56740f876aef8c010b86a40d5f56745a118d0906a34e69aec8c0db1cb8fa3': 'mainnet',
  '0x25a5cc106eea7138acab33231d7160d69cb777ee0c2c553fcddf5138993e6dd9': 'sepolia',
  '0xb5f7f912443c940f21fd611f12828d75b534364ed9e95ca4e307729a4661bde4': 'holesky',
  '0xbbe312868b376a3001692a646dd2d7d1e4406380dfd86b98aa8a34d1557c971b': 'hoodi',
  '0x7ca38a1916c42007829c55e69d3e9a73265554b586a499015373241b8a3fa48b': 'op-mainnet',
  '0xf712aa9241cc24369b143cf6dce85f0902a9731e70d66818a3a5845b296c73dd': 'base',
  '0x0dcc9e089e30b90ddfc55be9a37dd15bc551aeee999d2e2b51414c54eaf934e4': 'base-sepolia',
}

export const PRESET_NAMES: readonly string[] = Object.keys(PRESETS)

/** Returns the config of the public network with this genesis hash, or undefined for any other chain. */
export function presetOf(genesisHash: string): JsonObject | undefined {
  const name = GENESIS_HASHES[genesisHash]
  return name === undefined ? undefined : PRESETS[name]
}

/** Returns the genesis hash of the public network with this name, or undefined for any other name. */
export function presetGenesisHash(name: string): string | undefined {
  return Object.keys(GENESIS_HASHES).find((hash) => GENESIS_HASHES[hash] === name)
}

/** Returns the name of the public network with this genesis hash, or undefined for any other chain. */
export function presetNameOf(genesisHash: string): string | undefined {
  return GENESIS_HASHES[genesisHash]
}

/**
 * Returns the config of a public network by name.
 *
 * @throws Fault chain/unsupported-rules
 */
export function presetConfig(name: string): JsonObject {
  const config = Object.hasOwn(PRESETS, name) ? PRESETS[name] : undefined
  if (config !== undefined) return config
  throw new Fault(
    'chain/unsupported-rules',
    `unknown chain ${JSON.stringify(name)}: use one of ${PRESET_NAMES.join(', ')}, or put the full config in the genesis file`,
    { name },
  )
}
