/**
 * Shows the start of `drover dev`, one line for each step. A terminal also shows the step in progress, with a spinner.
 */
import type { Step } from './cluster.ts'
import { ERASE_LINE, isStyled } from '#service/runtime/output/terminal.ts'
import { overwriteLine } from './status-line.ts'

const SPINNER = '⠋⠙⠹⠸⠼⠴⠦⠧⠇⠏'
const FRAME_MS = 100
const NAME_COLUMNS = 15

/** Returns the function that shows steps on `out`, or shows nothing if that is undefined. Run one step at a time. */
export function createSteps(out: NodeJS.WriteStream | undefined): Step {
  if (out === undefined) return (_, tasks) => Promise.all(tasks)

  const redraws = isStyled(out)
  return async (name, tasks, detail) => {
    let done = 0
    let frame = 0
    const count = (): string => (tasks.length > 1 ? `${done} of ${tasks.length}` : '')
    const line = (mark: string, text: string): string =>
      `  ${mark} ${name.padEnd(NAME_COLUMNS)}${text}`.trimEnd()
    const draw = (): void => {
      const spinner = SPINNER.charAt(frame % SPINNER.length)
      frame++
      out.write(overwriteLine(line(spinner, count()), out.columns))
    }

    if (redraws) draw()
    const timer = redraws ? setInterval(draw, FRAME_MS).unref() : undefined
    const results = await Promise.all(tasks.map((task) => task.finally(() => done++))).finally(() => {
      clearInterval(timer)
      if (redraws) out.write(ERASE_LINE)
    })

    out.write(`${line('✓', detail?.(results) ?? count())}\n`)
    return results
  }
}
