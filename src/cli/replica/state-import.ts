/** `drover state import`: gives a replica the full state from a dump, or lets it import old state history. */
import { defineCommand } from '#cli/command.ts'
import { Fault } from '#base/lib/fault.ts'
import { allowHistoryImport, importState, stateImportOptions } from '#service/replica/state-import.ts'

export const stateImportCommand = defineCommand({
  name: 'state import',
  description:
    "The directory holds HashedAccounts.json, HashedStorages.json and Bytecodes.json, as `reth db list TABLE --json` prints them. The dump is used only if it has the state root of a finalized block on the feed. Run this on the replica's machine, as the replica's user. If it is interrupted, run it again to resume. With `history` in place of a directory, it lets the replica import the state history that its window lacks from an archive node.",
  operands: '<dump directory | history>',
  examples: ['drover state import --datadir ./r1 ./dump', 'drover state import --datadir ./r1 history'],
  options: stateImportOptions,
  async run({ values, operands }) {
    const [directory] = operands
    if (directory === undefined || operands.length > 1)
      throw new Fault(
        'options/invalid',
        'expected one dump directory, or the word history: drover state import --datadir ./r1 ./dump',
      )

    await (directory === 'history' ? allowHistoryImport(values) : importState(directory, values))
  },
})
