# Sets `webhook` to the webhook that could not be called, by kubectl's errors in `output`; empty for other errors.
case $output in
  *'failed calling webhook '*)
    webhook=${output#*failed calling webhook }
    webhook=${webhook#*'"'}
    webhook=${webhook%%'"'*}
    webhook=${webhook%%\\*} ;;
  *'conversion webhook for '*Kind=*)
    webhook=${output#*conversion webhook for }
    kind=${webhook#*Kind=}
    webhook="of ${webhook%%Kind=*}Kind=${kind%%[!A-Za-z0-9]*}" ;;
  *) webhook= ;;
esac
