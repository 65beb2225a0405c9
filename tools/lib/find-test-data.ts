/**
 * Sets the default of DROVER_TEST_DATA, as .ci/run does. Import it before test/support/prerequisites.ts, which
 * reads the variable.
 */
import { existsSync } from 'node:fs'
import { resolve } from 'node:path'

const DATA = resolve('../shared/conformance')

/** Whether the variable was empty, and now names a directory with all suites. */
export const HAS_DEFAULT_DATA = !process.env['DROVER_TEST_DATA'] && existsSync(DATA)

if (HAS_DEFAULT_DATA) process.env['DROVER_TEST_DATA'] = DATA
