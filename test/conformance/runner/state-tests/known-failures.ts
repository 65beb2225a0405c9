/** The official tests that Drover does not pass, by cause. docs/internals/conformance.md has their numbers. */

interface KnownFailure {
  readonly cause: string
  /** Every test whose name matches one of these must fail. */
  readonly tests: readonly RegExp[]
  /** How it must fail. */
  readonly failure: RegExp
}

/** Both ways of executing the block agree with each other, but not with the header. */
const OTHER_GAS = /^rejected the valid block 0: trie: (gasUsed: .*); witness: \1$/
const ACCEPTED = /^accepted the invalid block/

export const KNOWN_FAILURES: readonly KnownFailure[] = [
  {
    cause:
      'creating a contract at an account that has only storage is not a collision (EIP-7610), as in geth',
    tests: [
      /::test_init_collision_create_(opcode|tx)\[.*-non-empty-balance-(correct|revert)-/,
      /::RevertInCreateInInitCreate2Paris\[/,
      /::create2collisionStorageParis\[/,
      /::dynamicAccountOverwriteEmpty_Paris\[/,
    ],
    failure: OTHER_GAS,
  },
  {
    cause: 'timestamps above 2^53 are rejected',
    tests: [
      /::test_beacon_root_(contract_timestamps|equal_to_timestamp)\[.*-timestamp_1844674407370955161[45](-valid_input_True)?\]/,
    ],
    failure: /^rejected the valid block 0: timestamp is over 2\^53$/,
  },
  {
    cause: 'the maximum gas limit of 2^63 - 1 is left to the node',
    tests: [/^GasLimitHigherThan2p63m1_/],
    failure: ACCEPTED,
  },
  {
    cause: 'the difficulty of proof of work is left to the node',
    tests: [/^(DifficultyIsZero|wrongDifficulty)_(Istanbul|Berlin|London)$/],
    failure: ACCEPTED,
  },
  {
    cause: 'the presence of system contracts is left to the node',
    tests: [/\/eip(7002|7251)_.*::test_system_contract_deployment\[.*-deploy_after_fork-/],
    failure: ACCEPTED,
  },
  {
    cause: 'the extra data of the DAO fork is left to the node',
    tests: [/^DaoTransactions_(EmptyTransactionAndForkBlocksAhead_)?HomesteadToDaoAt5$/],
    failure: ACCEPTED,
  },
  {
    cause: 'the validity of ommers is left to the node',
    tests: [/^gasLimitTooLowExactBound_London$/],
    failure: ACCEPTED,
  },
  {
    cause:
      'the runner has no config for a merge at a total difficulty, or for Constantinople without Petersburg',
    tests: [/_ArrowGlacierToParisAtDiffC0000$/, /^refundReset_Constantinople$/],
    failure: /^threw: no chain config/,
  },
]
