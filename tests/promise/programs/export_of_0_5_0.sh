# A script reads a range of offsets, some of which have been deleted. It relies on the exit code and on standard output.
set -e
topic=clicks-$$
blumfeld topics create "$topic" -p 1
printf 'a\nb\nc\n' | blumfeld produce "$topic"
blumfeld topics purge "$topic"
echo d | blumfeld produce "$topic"
blumfeld consume "$topic" --ranges 0:0-3 > export.txt
[ "$(cat export.txt)" = d ]
blumfeld topics delete "$topic"
