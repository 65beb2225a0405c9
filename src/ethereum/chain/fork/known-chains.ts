/**
 * The table of known chains: where `--portable-calls auto` lets replicas serve calls without trusted rules.
 *
 * An entry is earned by reading the node's source at each of its `forks`, and by running the adversarial calls
 * beside that node there (docs/internals/recipes.md#add-a-known-chain). Ethereum needs none, because every
 * fork of it that has been read has a rule set.
 */
import type { Hex } from '#base/lib/bytes.ts'

/** One chain, as one execution client runs it. Forks are named by their keys in the config, as in `forksIn`. */
export interface KnownChain {
  readonly name: string
  /** In decimal. */
  readonly chainId: string
  readonly genesisHash: string
  /** The name with which `web3_clientVersion` begins, in lower case. Every version of that software is served. */
  readonly client: string
  /** The forks at which calls are served. One of them must be active. */
  readonly forks: readonly string[]
  /** The forks that led up to those, or that activate together with one of them. */
  readonly otherForks: readonly string[]
  /** The accounts that the chain refuses as a call's sender or recipient, in lower case. */
  readonly refusedAccounts: readonly Hex[]
  /** False if the chain can change its rules without a fork in its config, as Arbitrum's owner can. */
  readonly hasAllForksInConfig: boolean
}

const byBlock = (names: string): string[] => names.split(' ').map((name) => `${name}Block`)
const byTime = (names: string): string[] => names.split(' ').map((name) => `${name}Time`)

const UP_TO_LONDON = [
  ...byBlock('homestead eip150 eip155 eip158 byzantium constantinople petersburg istanbul muirGlacier'),
  ...byBlock('berlin london'),
]

const UP_TO_PRAGUE = [...UP_TO_LONDON, ...byTime('shanghai cancun prague')]

const UP_TO_ISTHMUS = [
  ...UP_TO_PRAGUE,
  ...byBlock('arrowGlacier grayGlacier mergeNetsplit bedrock'),
  ...byTime('regolith canyon delta ecotone fjord granite holocene isthmus'),
]

/**
 * Read and run with BSC 1.8.0-alpha at Pasteur, and with 1.8.3 at Jenner. It calls itself Geth. The refused accounts
 * are its `NanoBlackList`.
 */
const BSC: Omit<KnownChain, 'name' | 'chainId' | 'genesisHash'> = {
  client: 'geth',
  forks: byTime('pasteur jenner'),
  otherForks: [
    ...UP_TO_PRAGUE,
    ...byBlock('ramanujan niels mirrorSync bruno euler nano moran gibbs planck luban plato hertz hertzfix'),
    ...byTime('kepler feynman feynmanFix haber haberFix bohr pascal lorentz maxwell fermi osaka mendel'),
  ],
  refusedAccounts: [
    '0x489a8756c18c0b8b24ec2a2b9ff3d4d447f79bec',
    '0xfd6042df3d74ce9959922fec559d7995f3933c55',
    '0xdb789eb5bdb4e559bed199b8b82ded94e1d056c9',
  ],
  hasAllForksInConfig: true,
}

/** Read and run with op-geth 1.101702.3, which calls itself Geth. */
const OP_GETH: typeof BSC = {
  client: 'geth',
  forks: ['jovianTime'],
  otherForks: UP_TO_ISTHMUS,
  refusedAccounts: [],
  hasAllForksInConfig: true,
}

/** Read and run with op-reth 2.12.0. Lagoon refunds gas after a block's transactions have run, which no call can see. */
const OP_RETH: typeof BSC = {
  client: 'op-reth',
  forks: byTime('karst lagoon'),
  otherForks: [...UP_TO_ISTHMUS, ...byTime('jovian osaka')],
  refusedAccounts: [],
  hasAllForksInConfig: true,
}

/**
 * Read and run with base/base 7f94f84563, which calls itself reth. On its built-in chains its config names no fork
 * after Regolith, so the presets do. A fork that they lack shows in `eth_config`, even if the node has it from L1.
 */
const BASE_RETH: typeof BSC = {
  client: 'reth',
  forks: ['base.denimTime'],
  otherForks: [...UP_TO_ISTHMUS, ...byTime('jovian osaka base.azul base.beryl base.cobalt')],
  refusedAccounts: [],
  hasAllForksInConfig: true,
}

/** Read and run with bor 2.13.2. Polygon has a rule set, so this applies only while that is not trusted. */
const BOR: typeof BSC = {
  client: 'bor',
  forks: ['bor.salvadorBlock'],
  otherForks: [
    ...UP_TO_LONDON,
    ...byBlock('shanghai cancun prague'),
    ...[
      ...byBlock('jaipur delhi indore ahmedabad bhilai rio madhugiri madhugiriPro dandeli lisovo lisovoPro'),
      ...byBlock('giugliano chicago valencia austin uburu'),
    ].map((key) => `bor.${key}`),
  ],
  refusedAccounts: [],
  hasAllForksInConfig: true,
}

export const KNOWN_CHAINS: readonly KnownChain[] = [
  {
    name: 'Base',
    chainId: '8453',
    genesisHash: '0xf712aa9241cc24369b143cf6dce85f0902a9731e70d66818a3a5845b296c73dd',
    ...BASE_RETH,
  },
  {
    name: 'Base Sepolia',
    chainId: '84532',
    genesisHash: '0x0dcc9e089e30b90ddfc55be9a37dd15bc551aeee999d2e2b51414c54eaf934e4',
    ...BASE_RETH,
  },
  {
    name: 'BNB Smart Chain',
    chainId: '56',
    genesisHash: '0x0d21840abff46b96c84b2ac9e10e4f5cdaeb5693cb665db62a2f3b02d2d57b5b',
    ...BSC,
  },
  {
    name: 'BNB Smart Chain Testnet',
    chainId: '97',
    genesisHash: '0x6d3c66c5357ec91d5c43af47e234a939b22557cbb552dc45bebbceeed90fbe34',
    ...BSC,
  },
  ...[OP_GETH, OP_RETH].flatMap((client) => [
    {
      name: 'OP Mainnet',
      chainId: '10',
      genesisHash: '0x7ca38a1916c42007829c55e69d3e9a73265554b586a499015373241b8a3fa48b',
      ...client,
    },
    {
      name: 'OP Sepolia',
      chainId: '11155420',
      genesisHash: '0x102de6ffb001480cc9b8b548fd05c34cd4f46ae4aa91759393db90ea0409887d',
      ...client,
    },
  ]),
  {
    name: 'Polygon PoS',
    chainId: '137',
    genesisHash: '0xa9c28ce2141b56c474f1dc504bee9b01eb1bd7d1a507580d5519d4437a97de1b',
    ...BOR,
  },
  {
    name: 'Polygon Amoy',
    chainId: '80002',
    genesisHash: '0x7202b2b53c5a0836e773e319d18922cc756dd67432f9a1f65352b61f4406c697',
    ...BOR,
  },
]
