/** The names under which `eth_config` reports precompiles and system contracts (EIP-7910). */
import type { Fork } from '#ethereum/chain/fork/rules.ts'

/** Each precompile with the fork that introduced it. */
export const PRECOMPILES: readonly (readonly [since: Fork, address: number, name: string])[] = [
  ['frontier', 1, 'ECREC'], ['frontier', 2, 'SHA256'], ['frontier', 3, 'RIPEMD160'], ['frontier', 4, 'ID'],
  ['byzantium', 5, 'MODEXP'], ['byzantium', 6, 'BN254_ADD'], ['byzantium', 7, 'BN254_MUL'], ['byzantium', 8, 'BN254_PAIRING'],
  ['istanbul', 9, 'BLAKE2F'], ['cancun', 10, 'KZG_POINT_EVALUATION'],
  ['prague', 11, 'BLS12_G1ADD'], ['prague', 12, 'BLS12_G1MSM'], ['prague', 13, 'BLS12_G2ADD'], ['prague', 14, 'BLS12_G2MSM'],
  ['prague', 15, 'BLS12_PAIRING_CHECK'], ['prague', 16, 'BLS12_MAP_FP_TO_G1'], ['prague', 17, 'BLS12_MAP_FP2_TO_G2'],
  ['osaka', 0x100, 'P256VERIFY'],
] // biome-ignore format: one table

export const SYSTEM_CONTRACTS: readonly (readonly [since: Fork, name: string, address: string])[] = [
  ['amsterdam', 'BUILDER_DEPOSIT_CONTRACT_ADDRESS', '0x0000bff46984e3725691fa540a8c7589300d8282'],
  ['amsterdam', 'BUILDER_EXIT_CONTRACT_ADDRESS', '0x000064d678505ad48f8ccb093bc65613800e8282'],
  ['cancun', 'BEACON_ROOTS_ADDRESS', '0x000f3df6d732807ef1319fb7b8bb8522d0beac02'],
  ['prague', 'CONSOLIDATION_REQUEST_PREDEPLOY_ADDRESS', '0x0000bbddc7ce488642fb579f8b00f3a590007251'],
  ['prague', 'HISTORY_STORAGE_ADDRESS', '0x0000f90827f1c53a10cb7a02335b175320002935'],
  ['prague', 'WITHDRAWAL_REQUEST_PREDEPLOY_ADDRESS', '0x00000961ef480eb55e80d19ad83579a64c007002'],
] // biome-ignore format: one table
