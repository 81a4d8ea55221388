/** Tests the latest and the oldest release together with this version. */

import { commitsOfPastReleases } from '../../simulations/chaos/earlier-version.ts'
import { testReleases } from './release-tests.ts'

testReleases('released', [...commitsOfPastReleases.slice(0, 1), ...commitsOfPastReleases.slice(-1)])
