/** `drover control generation`: lists and changes the generations in the control store. */
import { formatColumns } from '#options/format.ts'
import { addGeneration, CONFIG, parseGenerations, useGeneration } from '#control/client/cluster-config.ts'
import { isKafkaAddress, parseKafkaAddress } from '#feed/kafka/address.ts'
import { masterOptions } from '#master/options.ts'
import { clientCommand, printLines } from './client-command.ts'
import { parseAddress, parsePositiveInteger } from '#options/roles/control.ts'

export const generationCommand = clientCommand({
  name: 'control generation',
  description:
    'Each generation has one feed. A process that starts with --control and without --feed joins the current generation.',
  examples: [
    'drover control generation add 10.0.0.5:8650 --master-quorum 2',
    'drover control generation use 2',
  ],
  forms: ['', 'add FEED', 'use N'],
  options: { agree: masterOptions.agree },
  async run(control, [verb, operand = ''], { agree }) {
    if (verb === 'add') {
      if (isKafkaAddress(operand)) parseKafkaAddress(operand)
      else parseAddress(operand)
      await addGeneration(control, { feed: operand, agree })
    }
    if (verb === 'use') await useGeneration(control, parsePositiveInteger(operand))
    const { current, plans } = parseGenerations((await control.list(CONFIG)).items)
    printLines(
      formatColumns(
        [...plans].map(([number, plan]) => [
          String(number),
          plan.feed,
          plan.agree === undefined ? '' : `quorum ${plan.agree}`,
          number === current ? 'current' : '',
        ]),
      ),
    )
  },
})
