// This file keeps the pictures out of the module that users download.
module github.com/rebasejobs/rebase/docs/pictures
