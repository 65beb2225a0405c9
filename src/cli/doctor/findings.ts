/** Prints the findings of `drover doctor`. */
import { wrap } from '#cli/help.ts'
import type { Finding } from '#master/profile/findings.ts'

const STATUS_WIDTH = 9
const TOPIC_WIDTH_MIN = 14
const TEXT_WIDTH = 77

/** Renders findings as a table. A remedy is never wrapped, so that its flags can be copied. */
export function renderFindings(findings: readonly Finding[]): string {
  const topicWidth = Math.max(TOPIC_WIDTH_MIN, ...findings.map(({ topic }) => topic.length + 2))
  const indent = `\n${' '.repeat(STATUS_WIDTH + topicWidth)}`

  const rows = findings.map(({ status, topic, text, remedy }) => {
    const remedies = remedy?.split('; or ').map((one, i) => `${i === 0 ? 'Fix:' : ' or:'} ${one}`) ?? []
    const lines = [...text.split('\n').flatMap((line) => wrap(line, TEXT_WIDTH).split('\n')), ...remedies]
    return `${status.padEnd(STATUS_WIDTH)}${topic.padEnd(topicWidth)}${lines.join(indent)}`
  })
  return rows.join('\n')
}
