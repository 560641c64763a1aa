// This file keeps the archives out of the module that users download.
module github.com/rebasejobs/rebase/internal/test/interop/compat/testdata
